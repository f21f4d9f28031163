use super::plan::{plan, report};
use super::{NamespaceReconcileInput, RemainingObject, RemainingResourceObjects, terminating_pods};
use crate::error::Error;
use crate::runner::discovery::DiscoveredResource;
use crate::runner::{Action, Key, Object};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Namespace;
use kube::api::ApiResource;
use serde_json::{Value, json};
use std::sync::Arc;

fn now() -> Timestamp {
    "2026-01-01T00:10:00Z".parse().unwrap()
}

fn content(
    kind: &str,
    plural: &str,
    collection: bool,
    items: &[(&str, bool, &[&str])],
) -> RemainingResourceObjects {
    let item = |(name, deleting, finalizers): &(&str, bool, &[&str])| RemainingObject {
        key: Key::new("ns", *name),
        uid: (*name).into(),
        finalizers: finalizers.iter().map(|name| (*name).to_owned()).collect(),
        deleting: *deleting,
    };
    let resource = ApiResource {
        group: String::new(),
        version: "v1".into(),
        api_version: "v1".into(),
        kind: kind.into(),
        plural: plural.into(),
    };
    let verbs =
        if collection { vec!["delete".into(), "deletecollection".into()] } else { vec!["delete".into()] };
    let resource = DiscoveredResource { resource, namespaced: true, verbs };
    RemainingResourceObjects { resource, items: items.iter().map(item).collect(), unlisted: 0 }
}

fn view(finalizers: Value, contents: Vec<RemainingResourceObjects>) -> NamespaceReconcileInput {
    let namespace: Namespace = serde_json::from_value(json!({
        "metadata": {"name": "ns", "deletionTimestamp": "2026-01-01T00:00:00Z"},
        "spec": {"finalizers": finalizers},
    }))
    .unwrap();
    NamespaceReconcileInput {
        namespace: Arc::new(namespace),
        grace_period: std::time::Duration::ZERO,
        contents,
        discovery_failures: Vec::new(),
        list_failures: Vec::new(),
    }
}

fn deleted(view: &NamespaceReconcileInput) -> Vec<String> {
    let name = |action: &Action| match action {
        Action::DeleteCollection(target) => format!("all {}", target.resource.plural),
        Action::Delete(delete) => format!("{} {}", delete.target.resource.kind, delete.target.key),
        other => panic!("{other:?}"),
    };
    match plan(view, now()).actions.as_slice() {
        [Action::Together(actions)] => actions.iter().map(name).collect(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn namespace_deletion_deletes_events_through_only_one_api_group() {
    let events = |group: &str| {
        let mut events = content("Event", "events", true, &[("e", false, &[])]);
        events.resource.resource.group = group.into();
        events
    };
    for groups in [&["", "events.k8s.io"][..], &["events.k8s.io"]] {
        let contents = groups.iter().copied().map(events).collect();
        assert_eq!(deleted(&view(json!(["kubernetes"]), contents)), ["all events"]);
    }
}

#[test]
fn namespace_deletion_deletes_pods_before_other_content() {
    let pods = || content("Pod", "pods", true, &[("p", false, &[])]);
    let maps = || content("ConfigMap", "configmaps", true, &[("m", false, &[])]);
    let singles = || content("Single", "singles", false, &[("a", false, &[]), ("b", true, &["x"])]);
    assert_eq!(deleted(&view(json!(["kubernetes"]), vec![maps(), pods(), singles()])), ["all pods"]);
    assert_eq!(
        deleted(&view(json!(["kubernetes"]), vec![maps(), singles()])),
        ["all configmaps", "Single ns/a"]
    );
}

#[test]
fn empty_namespace_is_finalized_unless_discovery_failed() {
    let finalized = plan(&view(json!(["kubernetes"]), vec![]), now());
    let [Action::Finalize(Object::Namespace(namespace))] = finalized.actions.as_slice() else {
        panic!("{finalized:?}")
    };
    assert_eq!(namespace.spec.as_ref().unwrap().finalizers, Some(vec![]));
    let mut unknown = view(json!(["kubernetes"]), vec![]);
    unknown.discovery_failures.push("metrics.k8s.io/v1: unavailable".into());
    assert_eq!(deleted(&unknown), [""; 0], "what cannot be seen may still be there");
}

fn conditions(
    view: &NamespaceReconcileInput,
    outcome: crate::error::Result<()>,
) -> Vec<(String, String, String)> {
    let triple = report(view, &outcome, now());
    let [Action::UpdateStatus(Object::Namespace(namespace))] = triple.actions.as_slice() else {
        panic!("{triple:?}")
    };
    let conditions = namespace.status.clone().unwrap().conditions.unwrap();
    let bad = conditions.into_iter().filter(|condition| condition.status == "True");
    bad.map(|c| (c.type_, c.reason.unwrap(), c.message.unwrap())).collect()
}

#[test]
fn namespace_conditions_report_remaining_content_and_failures() {
    let view = view(
        json!(["kubernetes"]),
        vec![content("Widget", "widgets", true, &[("a", true, &["x/y"]), ("b", true, &["x/y"])])],
    );
    let triple = |condition: &str, reason: &str, message: &str| {
        (condition.to_owned(), reason.to_owned(), message.to_owned())
    };
    let remaining = triple(
        "NamespaceContentRemaining",
        "SomeResourcesRemain",
        "Some resources are remaining: widgets. has 2 resource instances",
    );
    let finalizers_remaining = triple(
        "NamespaceFinalizersRemaining",
        "SomeFinalizersRemain",
        "Some content in the namespace has finalizers remaining: x/y in 2 resource instances",
    );
    assert_eq!(conditions(&view, Ok(())), [remaining.clone(), finalizers_remaining.clone()]);
    let refused =
        Err(Error::Rejected(Box::new(kube::core::Status { message: "no".into(), ..Default::default() })));
    let failed = triple(
        "NamespaceDeletionContentFailure",
        "ContentDeletionFailed",
        "Failed to delete all resource types, 1 remaining: no",
    );
    assert_eq!(conditions(&view, refused), [failed, remaining, finalizers_remaining]);
}

#[test]
fn namespace_deletion_uses_cached_pods_only_if_complete_and_terminating() {
    let pod = |metadata: Value| Arc::new(serde_json::from_value(json!({"metadata": metadata})).unwrap());
    let cached =
        [pod(json!({"deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": ["x/y"]})), pod(json!({}))];

    assert!(terminating_pods(&cached[..1], 1).unwrap()[0].is_blocked_by_finalizers());
    assert!(terminating_pods(&cached[..1], 2).is_none());
    assert!(terminating_pods(&cached, 2).is_none());
}
