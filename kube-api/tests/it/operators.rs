//! Behavior that operators and their clients rely on but conformance tests do not cover.

use http::{Method, Request};
use http_body_util::Full;
use serde_json::{Value, json};

use crate::custom::{CRDS, WIDGETS, definition, widget};
use crate::raw::{AdminFixture, TestResponse, admin, collect};

/// Starts a server with a Widget CRD that has these schema properties in all versions.
async fn with_properties(properties: Value) -> AdminFixture {
    let admin = admin().await;
    let mut definition = definition();
    for version in definition["spec"]["versions"].as_array_mut().unwrap() {
        version["schema"]["openAPIV3Schema"]["properties"] = properties.clone();
        version["subresources"] = json!({"status": {}});
        version["selectableFields"] = Value::Null;
    }
    admin.post(CRDS, definition).await.ok();
    admin
}

fn preserve_unknown_schema() -> Value {
    json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
}

async fn apply(admin: &AdminFixture, url: &str, body: String) -> TestResponse {
    admin.call(Method::PATCH, &format!("{url}?fieldManager=m"), "application/apply-patch+yaml", body).await
}

#[tokio::test]
async fn custom_resource_create_returns_status_defaults() {
    let status = json!({"type": "object", "default": {}, "properties": {"phase": {"type": "string", "default": "New"}}});
    let admin = with_properties(json!({"spec": preserve_unknown_schema(), "status": status})).await;
    for query in ["?dryRun=All", ""] {
        let created = admin.post(&format!("{WIDGETS}{query}"), widget("a", json!({}))).await.ok();
        assert_eq!(created["status"], json!({"phase": "New"}), "{query}");
        assert_eq!(created["metadata"].get("resourceVersion").is_some(), query.is_empty());
        assert!(created["metadata"]["managedFields"].is_array());
    }
}

#[tokio::test]
async fn server_side_apply_can_release_all_metadata_fields() {
    let admin = with_properties(json!({"spec": preserve_unknown_schema()})).await;
    let url = format!("{WIDGETS}/a");
    let mut first = widget("a", json!({"n": 1}));
    first["metadata"]["finalizers"] = json!(["example.com/f"]);
    let created = apply(&admin, &url, first.to_string()).await.ok();
    let second = apply(&admin, &url, widget("a", json!({"n": 1})).to_string()).await.ok();
    assert_eq!(
        (second["metadata"].get("finalizers"), &second["metadata"]["uid"]),
        (None, &created["metadata"]["uid"])
    );
}

#[tokio::test]
async fn strict_validation_reports_unknown_embedded_metadata_fields() {
    let mut embedded = preserve_unknown_schema();
    embedded["x-kubernetes-embedded-resource"] = true.into();
    let admin = with_properties(json!({"spec": embedded})).await;
    let inner = json!({"apiVersion": "a/v1", "kind": "A", "metadata": {"namespace": "n", "odd": 1}});
    let (code, _, message) =
        admin.post(&format!("{WIDGETS}?fieldValidation=Strict"), widget("a", inner)).await.status();
    assert!(code == 400 && message.ends_with("error: unknown field \"spec.metadata.odd\""), "{message}");
}

#[tokio::test]
async fn yaml_body_is_parsed_like_upstream() {
    let admin = with_properties(json!({"spec": preserve_unknown_schema()})).await;
    let body = "{apiVersion: example.com/v1, kind: Widget, metadata: {name: a}, spec: {mode: 0400, on: no}}";
    let created = apply(&admin, &format!("{WIDGETS}/a"), body.to_owned()).await.ok();
    assert_eq!(created["spec"], json!({"mode": 256, "true": false}));
}

#[tokio::test]
async fn table_and_partial_metadata_use_requested_meta_version() {
    let admin = admin().await;
    for (form, url, inner) in [
        ("Table", "/api/v1/namespaces/default", "/rows/0/object"),
        ("Table", "/api/v1/namespaces?limit=1", "/rows/0/object"),
        ("PartialObjectMetadata", "/api/v1/namespaces/default", ""),
        ("PartialObjectMetadataList", "/api/v1/namespaces", "/items/0"),
    ] {
        for version in ["v1", "v1beta1"] {
            let accept = format!("application/json;as={form};v={version};g=meta.k8s.io");
            let request = Request::get(url).header("accept", accept).body(Full::default()).unwrap();
            let response = collect(admin.send(request).await).await.ok();
            let expected = format!("meta.k8s.io/{version}");
            assert_eq!(response["kind"], form);
            assert_eq!(
                [&response["apiVersion"], &response.pointer(inner).unwrap()["apiVersion"]],
                [expected.as_str(); 2],
                "{url}"
            );
        }
    }
}

#[tokio::test]
async fn openapi_v3_contains_no_empty_lists() {
    let admin = with_properties(json!({"spec": preserve_unknown_schema()})).await;
    for path in admin.get("/openapi/v3").await.ok()["paths"].as_object().unwrap().keys() {
        let document = admin.get(&format!("/openapi/v3/{path}")).await.ok().to_string();
        assert!(!document.contains("\":[]"), "{path}");
    }
}

#[tokio::test]
async fn admission_runs_before_resource_version_check_on_create() {
    let admin = admin().await;
    let map = json!({"metadata": {"name": "a", "resourceVersion": "1"}});
    assert_eq!(admin.post("/api/v1/namespaces/missing/configmaps", map.clone()).await.code, 404);
    assert_eq!(admin.post("/api/v1/namespaces/default/configmaps", map).await.code, 400);
}
