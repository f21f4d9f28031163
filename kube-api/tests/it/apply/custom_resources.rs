//! Field management and update validation that depend on a CRD.

use serde_json::{Value, json};

use super::{apply, assert_managed_fields};
use crate::custom::{CRDS, WIDGETS, definition, widget};
use crate::raw::{AdminFixture, TestResponse, admin};

fn crd(schema: &Value) -> Value {
    let mut crd = definition();
    crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"] =
        json!({"spec": schema, "status": schema});
    crd["spec"]["versions"][0]["selectableFields"] = json!([]);
    crd
}

fn schema() -> Value {
    json!({"type": "object", "properties": {
        "replicas": {"type": "integer"},
        "selector": {"type": "object", "additionalProperties": {"type": "string"}},
        "tags": {"type": "array", "items": {"type": "string"}, "x-kubernetes-list-type": "set"},
    }})
}

async fn server_with_widget(schema: &Value) -> AdminFixture {
    let admin = admin().await;
    admin.post(CRDS, crd(schema)).await.ok();
    apply_selector(&admin, "one", json!({"app": "a"})).await.ok();
    admin
}

async fn apply_selector(admin: &AdminFixture, manager: &str, selector: Value) -> TestResponse {
    apply(admin, &format!("{WIDGETS}/a?fieldManager={manager}"), &widget("a", json!({"selector": selector})))
        .await
}

#[tokio::test]
async fn apply_keeps_object_that_becomes_empty() {
    let admin = server_with_widget(&schema()).await;
    assert_eq!(apply_selector(&admin, "one", json!({})).await.ok()["spec"], json!({"selector": {}}));
}

#[tokio::test]
async fn apply_conflicts_on_map_that_became_atomic() {
    let mut schema = schema();
    let admin = server_with_widget(&schema).await;
    schema["properties"]["selector"]["x-kubernetes-map-type"] = "atomic".into();
    admin.patch(&format!("{CRDS}/widgets.example.com"), "merge-patch", crd(&schema)).await.ok();

    assert_eq!(apply_selector(&admin, "two", json!({"other": "b"})).await.code, 409);
}

#[tokio::test]
async fn scale_does_not_take_unset_replicas_for_zero() {
    let admin = server_with_widget(&schema()).await;
    let scale = format!("{WIDGETS}/a/scale");
    assert_eq!(admin.get(&scale).await.code, 500);
    assert_eq!(admin.patch(&scale, "merge-patch", json!({})).await.code, 400);

    admin.patch(&scale, "merge-patch", json!({"spec": {"replicas": 0}})).await.ok();
    admin.get(&scale).await.ok();
}

#[tokio::test]
async fn scale_to_zero_releases_unset_replicas() {
    let admin = server_with_widget(&schema()).await;
    let path = format!("{WIDGETS}/a");
    let fields = json!({"f:spec": {"f:replicas": {}, "f:selector": {}}});
    let mut object = admin.get(&path).await.ok();
    object["metadata"]["managedFields"][0]["fieldsV1"] = fields.clone();
    assert_managed_fields(&admin.patch(&path, "merge-patch", object).await.ok(), &[("one Apply", fields)]);

    admin.patch(&format!("{path}/scale"), "merge-patch", json!({"spec": {"replicas": 0}})).await.ok();
    let scaled = admin.get(&path).await.ok();
    assert_managed_fields(&scaled, &[("one Apply", json!({"f:spec": {"f:selector": {}}}))]);
}

#[tokio::test]
async fn scale_manager_moves_to_api_version_of_request() {
    let admin = admin().await;
    admin.post(CRDS, definition()).await.ok();
    admin.post(WIDGETS, widget("a", json!({"color": "red", "replicas": 1}))).await.ok();

    for (version, replicas) in [("example.com/v1", 2), ("example.com/v1beta1", 3), ("example.com/v1", 3)] {
        let scale = format!("/apis/{version}/namespaces/default/widgets/a/scale?fieldManager=scaler");
        admin.patch(&scale, "merge-patch", json!({"spec": {"replicas": replicas}})).await.ok();

        let scaled = admin.get(&format!("{WIDGETS}/a")).await.ok();
        let entries = scaled["metadata"]["managedFields"].as_array().unwrap();
        let scalers = entries.iter().filter(|entry| entry["manager"] == "scaler");
        assert_eq!(scalers.map(|entry| &entry["apiVersion"]).collect::<Vec<_>>(), [version]);
    }
}

#[tokio::test]
async fn status_update_rejects_duplicate_set_items() {
    let admin = server_with_widget(&schema()).await;
    let duplicates = json!({"status": {"tags": ["a", "a"]}});
    assert_eq!(admin.patch(&format!("{WIDGETS}/a/status"), "merge-patch", duplicates).await.code, 422);
}

#[tokio::test]
async fn cel_rules_run_on_every_create_and_on_well_typed_updates() {
    let mut schema = schema();
    schema["properties"]["replicas"]["x-kubernetes-validations"] = json!([{"rule": "self < 5"}]);
    let admin = server_with_widget(&schema).await;

    let mut exported = widget("b", json!({"replicas": 9}));
    exported["metadata"]["resourceVersion"] = "7".into();
    assert_eq!(admin.post(&format!("{WIDGETS}?dryRun=All"), exported).await.code, 422);

    let mistyped = json!({"spec": {"replicas": "many"}});
    let (_, _, message) = admin.patch(&format!("{WIDGETS}/a"), "merge-patch", mistyped).await.status();
    assert!(message.contains("some validation rules were not checked"), "{message}");
}

#[tokio::test]
async fn deprecated_version_warns_in_error_responses() {
    let admin = admin().await;
    let mut crd = definition();
    crd["spec"]["versions"][0]["deprecated"] = true.into();
    admin.post(CRDS, crd).await.ok();

    assert!(admin.get(&format!("{WIDGETS}/missing")).await.headers.contains_key("warning"));
}
