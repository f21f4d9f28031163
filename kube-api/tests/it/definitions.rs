//! Definitions of custom resources that get in the way of others, or others in theirs.

use std::time::Duration;

use serde_json::{Value, json};
use test_support::Deadline;

use crate::custom::{DEFINITIONS, WIDGETS, defined, definition, gone, widget};
use crate::raw::{Admin, admin};

fn named(plural: &str, kind: &str) -> Value {
    let mut definition = definition();
    definition["metadata"]["name"] = format!("{plural}.example.com").into();
    definition["spec"]["names"] = json!({"plural": plural, "kind": kind});
    definition
}

/// Refuses some writes unless an expression is true.
async fn demand(admin: &Admin, operation: &str, [group, resource]: [&str; 2], expression: &str) {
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
async fn nobody_is_asked_about_what_goes_with_its_definition() {
    let admin = defined().await;
    admin.post(WIDGETS, widget("a", json!({"color": "red"}))).await.ok();
    demand(&admin, "DELETE", ["example.com", "widgets"], "false").await;
    let deadline = Deadline::start();
    while admin.delete(&format!("{WIDGETS}/a?dryRun=All")).await.code != 422 {
        deadline.sleep(Duration::from_millis(5)).await;
    }
    admin.delete(&format!("{DEFINITIONS}/widgets.example.com")).await.ok();
    gone(&admin, "widgets.example.com").await;
}

#[tokio::test]
async fn one_that_cannot_be_settled_keeps_none_of_the_others() {
    let admin = admin().await;
    admin.post(DEFINITIONS, named("probes", "Probe")).await.ok();
    let only = "object.metadata.name == 'widgets.example.com'";
    demand(&admin, "UPDATE", ["apiextensions.k8s.io", "customresourcedefinitions/*"], only).await;
    let probe = format!("{DEFINITIONS}/probes.example.com?dryRun=All");
    let change = json!({"metadata": {"labels": {"a": "b"}}});
    let deadline = Deadline::start();
    while admin.patch(&probe, "merge-patch", change.clone()).await.code != 422 {
        deadline.sleep(Duration::from_millis(5)).await;
    }
    admin.post(DEFINITIONS, named("wheels", "Wheel")).await.ok();
    admin.post(DEFINITIONS, definition()).await.ok();
    assert_eq!(admin.get("/apis/example.com/v1/wheels").await.code, 404);
    assert_eq!(admin.get(WIDGETS).await.code, 200);
}

#[tokio::test]
async fn objects_of_a_kind_that_was_there_before_stay() {
    const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
    let admin = admin().await;
    admin.post(LEASES, json!({"metadata": {"name": "a"}})).await.ok();
    let mut same = definition();
    let approval = json!({"api-approved.kubernetes.io": "unapproved, it is there already"});
    same["metadata"] = json!({"name": "leases.coordination.k8s.io", "annotations": approval});
    same["spec"]["group"] = "coordination.k8s.io".into();
    same["spec"]["names"] = json!({"plural": "leases", "kind": "Lease"});
    same["spec"]["versions"].as_array_mut().unwrap().truncate(1);
    admin.post(DEFINITIONS, same).await.ok();
    admin.delete(&format!("{DEFINITIONS}/leases.coordination.k8s.io")).await.ok();
    gone(&admin, "leases.coordination.k8s.io").await;
    assert_eq!(admin.get(&format!("{LEASES}/a")).await.code, 200);
}

#[tokio::test]
async fn a_new_schema_of_another_version_counts_at_once() {
    const OTHERS: &str = "/apis/example.com/v1beta1/widgets";
    let admin = defined().await;
    admin.post(WIDGETS, widget("a", json!({"color": "red", "amount": 1}))).await.ok();
    assert_eq!(admin.get(OTHERS).await.ok()["items"][0]["spec"]["amount"], 1);
    let one = format!("{DEFINITIONS}/widgets.example.com");
    let mut next = admin.get(&one).await.ok();
    let schema = &mut next["spec"]["versions"][1]["schema"]["openAPIV3Schema"]["properties"]["spec"];
    schema["properties"].as_object_mut().unwrap().remove("amount");
    admin.put(&one, next).await.ok();
    assert_eq!(admin.get(OTHERS).await.ok()["items"][0]["spec"].get("amount"), None);
}
