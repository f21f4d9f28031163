use super::{ReplicaSetReconcileInput, plan, rank, status};
use crate::error::{Error, Result};
use crate::objects::pods::Pod;
use crate::runner::{Action, Object};
use crate::workloads::claim::ClaimedObjects;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::ReplicaSet;
use kube_ctrl_informer::Field;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;

fn now() -> Timestamp {
    "2026-01-01T01:00:00Z".parse().unwrap()
}

fn merged(mut base: Value, patch: Value) -> Value {
    for (name, value) in patch.as_object().unwrap() {
        match value {
            Value::Object(_) => base[name] = merged(base[name].clone(), value.clone()),
            _ => base[name] = value.clone(),
        }
    }
    base
}

/// Builds a bound, running and ready pod, with a JSON merge patch applied.
fn pod(name: &str, patch: Value) -> Arc<Pod> {
    let base = json!({
        "metadata": {"name": name, "namespace": "ns", "uid": name, "labels": {"app": "web"}, "creationTimestamp": "2026-01-01T00:00:00Z"},
        "spec": {"nodeName": "n1", "containers": []},
        "status": {"phase": "Running",
                   "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:10Z"}]},
    });
    Arc::new(serde_json::from_value(merged(base, patch)).unwrap())
}

fn view(replicas: i32, min_ready: i32, pods: Vec<Arc<Pod>>) -> ReplicaSetReconcileInput {
    let set: ReplicaSet = serde_json::from_value(json!({
        "metadata": {"name": "web-x", "namespace": "ns", "uid": "rs", "generation": 2},
        "spec": {"replicas": replicas, "minReadySeconds": min_ready, "selector": {"matchLabels": {"app": "web"}},
                 "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": []}}},
    }))
    .unwrap();
    let claim = ClaimedObjects { owned: pods, adopt: Vec::new(), release: Vec::new() };
    let pods_per_node = HashMap::from([("n1".into(), 3), ("n2".into(), 1)]);
    ReplicaSetReconcileInput { set: Arc::new(set), claim, unreadable: 0, pods_per_node }
}

#[test]
fn replicaset_creates_missing_pods_and_ignores_terminating() {
    let terminating_pod = pod("going", json!({"metadata": {"deletionTimestamp": "2026-01-01T00:30:00Z"}}));
    let plan = plan::plan(&view(3, 0, vec![pod("a", json!({})), terminating_pod]), now());
    let [Action::SlowStart(creates)] = plan.actions.as_slice() else { panic!("{plan:?}") };
    assert_eq!(creates.len(), 2);
    let Action::Create(Object::Pod(pod), Some(announce)) = &creates[0] else { panic!("{creates:?}") };
    assert_eq!(pod.metadata.generate_name.as_deref(), Some("web-x-"));
    let owner = &pod.metadata.owner_references.as_ref().unwrap()[0];
    assert_eq!(
        (owner.kind.as_str(), owner.controller, owner.block_owner_deletion),
        ("ReplicaSet", Some(true), Some(true))
    );
    assert_eq!(announce.done, Some(("SuccessfulCreate", "Created pod: ")));
}

#[test]
fn replicaset_replacement_of_undecodable_pods_is_bounded() {
    for (unreadable, created) in [(0, 3), (1, 3), (3, 3), (4, 2), (6, 0), (100, 0)] {
        let plan = plan::plan(&ReplicaSetReconcileInput { unreadable, ..view(3, 0, vec![]) }, now());
        let creates = match plan.actions.as_slice() {
            [Action::SlowStart(creates)] => creates.len(),
            _ => 0,
        };
        assert_eq!(creates, created, "{unreadable}");
        assert_eq!(plan.requeue.is_some(), created == 0, "it looks again");
    }
}

#[test]
fn deleted_replicaset_creates_no_pods() {
    let mut view = view(3, 0, vec![]);
    let mut set = view.set.as_ref().clone();
    set.metadata.deletion_timestamp = serde_json::from_value(json!("2026-01-01T00:30:00Z")).unwrap();
    view.set = Arc::new(set);
    assert_eq!(plan::plan(&view, now()).actions, []);
}

#[test]
fn replicaset_scale_down_follows_pod_deletion_ranking() {
    let check = |worse: Value, better: Value| {
        let pods = vec![pod("b", better.clone()), pod("a", worse.clone())];
        let pods_per_node = HashMap::from([("n1".into(), 3), ("n2".into(), 1)]);
        let to_delete = rank::select_pods_to_delete(pods, &pods_per_node, 1, now());
        assert_eq!(to_delete[0].metadata.name.as_deref(), Some("a"), "{worse} should go before {better}");
    };
    let cost = |cost: &str| json!({"metadata": {"annotations": {"controller.kubernetes.io/pod-deletion-cost": cost}}});
    let ready = |since: &str| json!({"status": {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": since}]}});
    check(json!({"spec": {"nodeName": ""}}), json!({}));
    check(json!({"status": {"phase": "Pending"}}), json!({"status": {"phase": "Unknown"}}));
    check(json!({"status": {"phase": "Unknown"}}), json!({}));
    check(json!({"status": {"conditions": []}}), json!({}));
    check(cost("-5"), json!({}));
    check(json!({}), cost("5"));
    check(json!({}), json!({"spec": {"nodeName": "n2"}}));
    check(ready("2026-01-01T00:59:00Z"), ready("2026-01-01T00:00:00Z"));
    check(json!({"metadata": {"creationTimestamp": "2026-01-01T00:59:59Z"}}), json!({}));
}

fn reported_status(
    view: &ReplicaSetReconcileInput,
    outcome: Result<()>,
) -> (ReplicaSet, Option<std::time::Duration>) {
    let report = status::report(view, &outcome, now());
    match report.actions.into_iter().next() {
        Some(Action::UpdateStatus(Object::ReplicaSet(set))) => (*set, report.requeue),
        other => panic!("{other:?}"),
    }
}

#[test]
fn replicaset_status_counts_ready_available_and_terminating() {
    let fresh = pod(
        "c",
        json!({"status": {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:59:50Z"}]}}),
    );
    let terminating_pod = pod("d", json!({"metadata": {"deletionTimestamp": "2026-01-01T00:30:00Z"}}));
    let pods =
        vec![pod("a", json!({})), pod("b", json!({"status": {"conditions": []}})), fresh, terminating_pod];
    let (set, requeue) = reported_status(&view(3, 30, pods), Ok(()));
    let status = set.status.unwrap();
    let counts = [
        Some(status.replicas),
        status.fully_labeled_replicas,
        status.ready_replicas,
        status.available_replicas,
    ];
    assert_eq!(counts, [Some(3), Some(3), Some(2), Some(1)]);
    assert_eq!((status.terminating_replicas, status.observed_generation), (Some(1), Some(2)));
    assert_eq!(requeue, Some(std::time::Duration::from_secs(20)), "when the third becomes available");
}

#[test]
fn replicaset_create_failure_sets_replica_failure_condition() {
    let error =
        Error::Rejected(Box::new(kube::core::Status { message: "quota".into(), ..Default::default() }));
    let (set, _) = reported_status(&view(3, 0, vec![]), Err(error));
    let condition = set.status.unwrap().conditions.unwrap().remove(0);
    assert_eq!(
        (condition.type_.given().unwrap().as_str(), condition.reason.as_deref()),
        ("ReplicaFailure", Some("FailedCreate"))
    );
    assert_eq!(condition.message.as_deref(), Some("quota"));
}

#[test]
fn scale_down_ignores_restarts_of_init_containers() {
    let restarted =
        |list: &str, count: i32| json!({"status": {list: [{"name": "c", "restartCount": count}]}});
    let pods =
        vec![pod("a", restarted("initContainerStatuses", 9)), pod("b", restarted("containerStatuses", 1))];

    let deleted = rank::select_pods_to_delete(pods, &HashMap::new(), 1, now());
    assert_eq!(deleted[0].metadata.name.as_deref(), Some("b"));
}

#[test]
fn job_scale_down_deletes_newest_pod_whatever_its_cost() {
    let cost = json!({"controller.kubernetes.io/pod-deletion-cost": "9"});
    let newer = json!({"metadata": {"annotations": cost, "creationTimestamp": "2026-01-01T00:00:01Z"}});
    let mut pods = [pod("a", json!({})), pod("b", newer)];

    rank::sort_by_work_done(&mut pods);
    assert_eq!(pods[0].metadata.name.as_deref(), Some("b"));
}

#[test]
fn replica_failure_names_failed_webhook_but_not_terminating_namespace() {
    let reported = |error| format!("{:?}", status::report(&view(1, 0, vec![]), &Err(error), now()));
    let failure = kube::core::Status::failure("failed calling webhook", "InternalError").with_code(500);

    assert!(reported(kube::Error::Api(failure.boxed()).into()).contains("failed calling webhook"));
    assert!(!reported(Error::Terminating(Box::default())).contains("ReplicaFailure"));
}

#[test]
fn replicaset_burst_of_large_template_is_small() {
    let mut view = view(2_000_000_000, 0, Vec::new());
    let spec = kube_ctrl_informer::Field::given_mut(&mut Arc::make_mut(&mut view.set).spec);
    spec.template.as_mut().unwrap().spec.as_mut().unwrap().hostname = Some("x".repeat(300_000));

    let plan = plan::plan(&view, now());
    let [Action::SlowStart(creates)] = plan.actions.as_slice() else { panic!("no burst") };
    assert_eq!(creates.len(), 3);
}
