//! CRDs that interact with admission policies, other CRDs and built-in kinds.

use std::time::Duration;

use serde_json::{Value, json};
use test_support::Deadline;

use crate::custom::{CRDS, WIDGETS, definition, server_with_widget_crd, wait_for_crd_deletion, widget};
use crate::raw::{AdminFixture, admin};

fn crd_named(plural: &str, kind: &str) -> Value {
    let mut definition = definition();
    definition["metadata"]["name"] = format!("{plural}.example.com").into();
    definition["spec"]["names"] = json!({"plural": plural, "kind": kind});
    definition
}

/// Installs a ValidatingAdmissionPolicy that denies an operation on a resource unless `expression` is true.
async fn install_policy(
    admin: &AdminFixture,
    operation: &str,
    [group, resource]: [&str; 2],
    expression: &str,
) {
    const GROUP: &str = "/apis/admissionregistration.k8s.io/v1";
    let rule = json!({"apiGroups": [group], "apiVersions": ["*"], "resources": [resource], "operations": [operation]});
    let spec =
        json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": expression}]});
    let policy = json!({"metadata": {"name": "p"}, "spec": spec});
    admin.post(&format!("{GROUP}/validatingadmissionpolicies"), policy).await.ok();
    let binding =
        json!({"metadata": {"name": "p"}, "spec": {"policyName": "p", "validationActions": ["Deny"]}});
    admin.post(&format!("{GROUP}/validatingadmissionpolicybindings"), binding).await.ok();
}

#[tokio::test]
async fn crd_cleanup_bypasses_admission() {
    let admin = server_with_widget_crd().await;
    admin.post(WIDGETS, widget("a", json!({"color": "red"}))).await.ok();
    install_policy(&admin, "DELETE", ["example.com", "widgets"], "false").await;
    let deadline = Deadline::start();
    while admin.delete(&format!("{WIDGETS}/a?dryRun=All")).await.code != 422 {
        deadline.sleep(Duration::from_millis(5)).await;
    }
    admin.delete(&format!("{CRDS}/widgets.example.com")).await.ok();
    wait_for_crd_deletion(&admin, "widgets.example.com").await;
}

#[tokio::test]
async fn crd_that_cannot_be_established_does_not_block_others() {
    let admin = admin().await;
    admin.post(CRDS, crd_named("probes", "Probe")).await.ok();
    let only = "object.metadata.name == 'widgets.example.com'";
    install_policy(&admin, "UPDATE", ["apiextensions.k8s.io", "customresourcedefinitions/*"], only).await;
    let probe = format!("{CRDS}/probes.example.com?dryRun=All");
    let change = json!({"metadata": {"labels": {"a": "b"}}});
    let deadline = Deadline::start();
    while admin.patch(&probe, "merge-patch", change.clone()).await.code != 422 {
        deadline.sleep(Duration::from_millis(5)).await;
    }
    admin.post(CRDS, crd_named("wheels", "Wheel")).await.ok();
    admin.post(CRDS, definition()).await.ok();
    assert_eq!(admin.get("/apis/example.com/v1/wheels").await.code, 404);
    assert_eq!(admin.get(WIDGETS).await.code, 200);
}

#[tokio::test]
async fn deleting_crd_that_shadows_builtin_keeps_its_objects() {
    const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
    let admin = admin().await;
    admin.post(LEASES, json!({"metadata": {"name": "a"}})).await.ok();
    let mut same = definition();
    let approval = json!({"api-approved.kubernetes.io": "unapproved, it is there already"});
    same["metadata"] = json!({"name": "leases.coordination.k8s.io", "annotations": approval});
    same["spec"]["group"] = "coordination.k8s.io".into();
    same["spec"]["names"] = json!({"plural": "leases", "kind": "Lease"});
    same["spec"]["versions"].as_array_mut().unwrap().truncate(1);
    admin.post(CRDS, same).await.ok();
    admin.delete(&format!("{CRDS}/leases.coordination.k8s.io")).await.ok();
    wait_for_crd_deletion(&admin, "leases.coordination.k8s.io").await;
    assert_eq!(admin.get(&format!("{LEASES}/a")).await.code, 200);
}

#[tokio::test]
async fn crd_schema_change_in_non_storage_version_applies_immediately() {
    const OTHERS: &str = "/apis/example.com/v1beta1/widgets";
    let admin = server_with_widget_crd().await;
    admin.post(WIDGETS, widget("a", json!({"color": "red", "amount": 1}))).await.ok();
    assert_eq!(admin.get(OTHERS).await.ok()["items"][0]["spec"]["amount"], 1);
    let one = format!("{CRDS}/widgets.example.com");
    let mut next = admin.get(&one).await.ok();
    let schema = &mut next["spec"]["versions"][1]["schema"]["openAPIV3Schema"]["properties"]["spec"];
    schema["properties"].as_object_mut().unwrap().remove("amount");
    admin.put(&one, next).await.ok();
    assert_eq!(admin.get(OTHERS).await.ok()["items"][0]["spec"].get("amount"), None);
}
