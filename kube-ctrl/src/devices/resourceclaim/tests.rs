use super::{ClaimView, PodView, create, references, release};
use crate::objects::pods::Pod;
use crate::runner::{Action, Object};
use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceClaimTemplate};
use kube_ctrl_informer::Field;
use serde_json::{Value, from_value, json};
use std::collections::HashMap;
use std::sync::Arc;

/// Builds a pod with two `resourceClaims` entries: `gpu`, generated from the template `t`, and `shared`,
/// which references an existing claim.
fn pod(node: &str, statuses: Value) -> Pod {
    let claims = json!([{"name": "gpu", "resourceClaimTemplateName": "t"}, {"name": "shared", "resourceClaimName": "common"}]);
    from_value(json!({
        "metadata": {"name": "p", "namespace": "ns", "uid": "u", "resourceVersion": "7"},
        "spec": {"containers": [], "nodeName": node, "resourceClaims": claims},
        "status": {"resourceClaimStatuses": statuses},
    }))
    .unwrap()
}

fn template() -> ResourceClaimTemplate {
    let spec = json!({"devices": {"requests": [{"name": "r", "exactly": {"deviceClassName": "gpu"}}]}});
    let metadata = json!({"labels": {"a": "b"}, "annotations": {"c": "d"}});
    from_value(
        json!({"metadata": {"name": "t", "namespace": "ns"}, "spec": {"metadata": metadata, "spec": spec}}),
    )
    .unwrap()
}

/// Builds a ResourceClaim for the `gpu` entry of the pod whose UID is `owner`. An empty `owner` gives a claim
/// without ownerReferences.
fn claim(name: &str, owner: &str, status: Value) -> ResourceClaim {
    let owners: Vec<_> = Some(owner)
        .filter(|owner| !owner.is_empty())
        .into_iter()
        .map(|uid| json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": uid, "controller": true}))
        .collect();
    let metadata = json!({"name": name, "namespace": "ns", "uid": name, "resourceVersion": "3", "ownerReferences": owners,
        "annotations": {"resource.kubernetes.io/pod-claim-name": "gpu"}});
    from_value(json!({"metadata": metadata, "spec": {}, "status": status})).unwrap()
}

fn view(pod: Pod, claims: Vec<ResourceClaim>, templates: Vec<ResourceClaimTemplate>) -> PodView {
    let claims = claims.into_iter().map(|claim| (claim.metadata.name.clone().unwrap(), Arc::new(claim)));
    let templates: HashMap<_, _> =
        templates.into_iter().map(|template| ("t".to_owned(), Arc::new(template))).collect();
    PodView { pod: Arc::new(pod), claims: claims.collect(), templates }
}

fn claim_statuses(claim: &str) -> Value {
    json!([{"name": "gpu", "resourceClaimName": claim}])
}

#[test]
fn resource_claim_is_created_from_template() {
    let plan = create::plan(&view(pod("", json!([])), vec![], vec![template()]));
    let [Action::Create(Object::ResourceClaim(created), Some(announce))] = plan.actions.as_slice() else {
        panic!("{plan:?}")
    };
    assert_eq!(announce.failed.1, "PodResourceClaim gpu: create ResourceClaim : ");
    let metadata = &created.metadata;
    assert_eq!(metadata.generate_name.as_deref(), Some("p-gpu-"));
    let annotations = json!({"c": "d", "resource.kubernetes.io/pod-claim-name": "gpu"});
    assert_eq!(json!(metadata.annotations), annotations);
    assert_eq!(json!(metadata.labels), json!({"a": "b"}));
    let owner = json!([{"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "u", "controller": true, "blockOwnerDeletion": true}]);
    assert_eq!(json!(metadata.owner_references), owner);
    assert_eq!(created.spec, template().spec.value().spec);
}

#[test]
fn pod_status_records_generated_resource_claim() {
    let patch = |statuses: Value, claims: Vec<ResourceClaim>| -> Value {
        let plan = create::plan(&view(pod("", statuses), claims, vec![template()]));
        match plan.actions.as_slice() {
            [] => Value::Null,
            [Action::Patch(patch)] => {
                assert_eq!(patch.subresource, Some("status"));
                assert_eq!(patch.body["metadata"], json!({"uid": "u", "resourceVersion": "7"}));
                patch.body["status"]["resourceClaimStatuses"].clone()
            }
            other => panic!("{other:?}"),
        }
    };
    let own = |name: &str| claim(name, "u", json!({}));
    assert_eq!(patch(json!([]), vec![own("p-gpu-2"), own("p-gpu-1")]), claim_statuses("p-gpu-1"));
    assert_eq!(patch(claim_statuses("p-gpu-1"), vec![own("p-gpu-1")]), Value::Null, "all is said");
    let other = json!([{"name": "other", "resourceClaimName": "x"}]);
    let both =
        json!([{"name": "other", "resourceClaimName": "x"}, {"name": "gpu", "resourceClaimName": "p-gpu-1"}]);
    assert_eq!(patch(other, vec![own("p-gpu-1")]), both, "what others say stays");
    // The pod's status names a ResourceClaim that another pod owns.
    let foreign = claim("p-gpu-1", "other", json!({}));
    assert_eq!(patch(claim_statuses("p-gpu-1"), vec![foreign, own("p-gpu-2")]), claim_statuses("p-gpu-2"));
    assert_eq!(patch(json!([{"name": "gpu"}]), vec![]), Value::Null, "no claim is needed");
}

#[test]
fn missing_claim_template_emits_warning_event() {
    let plan = create::plan(&view(pod("", json!([])), vec![], vec![]));
    let [Action::Event(note)] = plan.actions.as_slice() else { panic!("{plan:?}") };
    assert_eq!(note.reason, "FailedResourceClaimCreation");
    let expected = "PodResourceClaim gpu: resource claim template \"t\": resourceclaimtemplate.resource.k8s.io \"t\" not found";
    assert_eq!(note.message, expected);
}

#[test]
fn long_claim_name_prefix_is_truncated_proportionally() {
    let long = "x".repeat(200);
    let created = |pod: &str, entry: &str| {
        let mut pod_object = pod_named(pod);
        pod_object.spec.as_mut().unwrap().resource_claims.as_mut().unwrap()[0].name = entry.to_owned();
        let plan = create::plan(&view(pod_object, vec![], vec![template()]));
        let [Action::Create(Object::ResourceClaim(claim), _), ..] = plan.actions.as_slice() else { panic!() };
        claim.metadata.generate_name.clone().unwrap()
    };
    assert_eq!(created("short", "gpu"), "short-gpu-");
    let cut = created(&long, "a-name-of-some-length");
    assert!(cut.len() <= 57 && cut.starts_with("xxx") && cut.ends_with("-a-nam"), "{cut}");
}

fn pod_named(name: &str) -> Pod {
    let mut pod = pod("", json!([]));
    pod.metadata.name = Some(name.to_owned());
    pod
}

#[test]
fn resource_claims_are_reserved_for_bound_pod() {
    let allocated = |users: Value| json!({"allocation": {}, "reservedFor": users});
    let reserved = |node: &str, claims: Vec<ResourceClaim>| {
        let plan = create::plan(&view(pod(node, claim_statuses("p-gpu-1")), claims, vec![]));
        let status = |action: &Action| match action {
            Action::UpdateStatus(Object::ResourceClaim(claim)) => {
                Some((claim.metadata.name.clone()?, references::reserved_for(claim).len()))
            }
            _ => None,
        };
        plan.actions.iter().filter_map(status).collect::<Vec<_>>()
    };
    let one = |users: Value| vec![claim("common", "", allocated(users)), claim("p-gpu-1", "u", json!({}))];
    let user = |uid: &str| json!({"resource": "pods", "name": "x", "uid": uid});
    assert_eq!(reserved("n", one(json!([]))), [("common".to_owned(), 1)]);
    assert_eq!(reserved("n", one(json!([user("v")]))), [("common".to_owned(), 2)]);
    assert_eq!(reserved("n", one(json!([user("u")]))), [], "it is already");
    assert_eq!(reserved("", one(json!([]))), [], "the scheduler will do it");
    let full: Vec<_> = (0..256).map(|n| user(&n.to_string())).collect();
    assert_eq!(reserved("n", one(json!(full))), [], "no more fit");
    let foreign = claim("p-gpu-1", "other", allocated(json!([])));
    assert_eq!(reserved("n", vec![foreign]), [], "it was not made for the pod");
}

#[test]
fn resource_claim_is_released_when_consumers_finish() {
    let user = |uid: &str| json!({"resource": "pods", "name": "x", "uid": uid});
    let status = json!({"allocation": {}, "reservedFor": [user("u"), user("v")]});
    let check = |finalizers: &[&str], terminating: bool, left: usize, orphaned: bool| {
        let mut claim = claim("c", "u", status.clone());
        claim.metadata.finalizers = Some(finalizers.iter().map(|&name| name.to_owned()).collect());
        if terminating {
            claim.metadata.deletion_timestamp = Some(from_value(json!("2026-01-01T00:00:00Z")).unwrap());
        }
        let users = references::reserved_for(&claim)[..left].to_vec();
        let plan = release::plan(&ClaimView { claim: Arc::new(claim), consumers: users, orphaned });
        let descriptions = plan.actions.iter().map(|action| match action {
            Action::UpdateStatus(Object::ResourceClaim(claim)) => {
                let status = claim.status.as_ref().unwrap();
                format!(
                    "{} users, allocated: {}",
                    references::reserved_for(claim).len(),
                    status.allocation.is_some()
                )
            }
            Action::Update(Object::ResourceClaim(claim)) => {
                format!("finalizers: {:?}", claim.metadata.finalizers.as_ref().unwrap())
            }
            Action::Delete(_) => "deleted".to_owned(),
            other => panic!("{other:?}"),
        });
        descriptions.collect::<Vec<_>>().join("; ")
    };
    let ours = "resource.kubernetes.io/delete-protection";
    assert_eq!(check(&[ours], false, 2, false), "");
    assert_eq!(check(&[ours], false, 1, false), "1 users, allocated: true");
    assert_eq!(check(&[ours], false, 0, false), "0 users, allocated: false");
    assert_eq!(
        check(&[], false, 0, false),
        "0 users, allocated: true",
        "somebody else's driver allocated it"
    );
    assert_eq!(check(&[ours], false, 0, true), "0 users, allocated: false; deleted");
    assert_eq!(check(&[ours], false, 1, true), "1 users, allocated: true", "another pod uses it");
    assert_eq!(check(&["x", ours], true, 0, true), "0 users, allocated: false", "somebody keeps it");
    assert_eq!(check(&[ours], true, 2, true), "", "it is protected while it is used");
    let mut terminating = claim("c", "u", json!({}));
    terminating.metadata.finalizers = Some(vec!["x".to_owned(), ours.to_owned()]);
    terminating.metadata.deletion_timestamp = Some(from_value(json!("2026-01-01T00:00:00Z")).unwrap());
    let view = ClaimView { claim: Arc::new(terminating), consumers: vec![], orphaned: true };
    let plan = release::plan(&view);
    let [Action::Update(Object::ResourceClaim(claim))] = plan.actions.as_slice() else { panic!("{plan:?}") };
    assert_eq!(claim.metadata.finalizers.as_deref(), Some(&["x".to_owned()][..]));
}

#[test]
fn pod_needs_no_devices_when_terminal_or_deleted_before_scheduling() {
    let done = |node: &str, phase: &str, terminating: bool| {
        let mut pod = pod(node, json!([]));
        pod.status.as_mut().unwrap().phase = Some(phase.to_owned());
        if terminating {
            pod.metadata.deletion_timestamp = Some(from_value(json!("2026-01-01T00:00:00Z")).unwrap());
        }
        references::is_pod_done(&pod)
    };
    assert!(done("n", "Succeeded", false) && done("n", "Failed", true) && done("", "Pending", true));
    assert!(!done("n", "Running", true) && !done("", "Pending", false));
}
