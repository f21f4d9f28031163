//! What operators and their clients rely on beyond conformance.

use http::{Method, Request};
use http_body_util::Full;
use serde_json::{Value, json};

use crate::custom::{DEFINITIONS, WIDGETS, definition, widget};
use crate::raw::{Admin, Answer, admin, collect};

/// A server whose widgets have these properties in all versions.
async fn with_properties(properties: Value) -> Admin {
    let (admin, mut definition) = (admin().await, definition());
    for version in definition["spec"]["versions"].as_array_mut().unwrap() {
        version["schema"]["openAPIV3Schema"]["properties"] = properties.clone();
        (version["subresources"], version["selectableFields"]) = (json!({"status": {}}), Value::Null);
    }
    admin.post(DEFINITIONS, definition).await.ok();
    admin
}

fn anything() -> Value {
    json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
}

async fn apply(admin: &Admin, url: &str, body: String) -> Answer {
    admin.call(Method::PATCH, &format!("{url}?fieldManager=m"), "application/apply-patch+yaml", body).await
}

#[tokio::test]
async fn a_created_resource_is_returned_with_the_defaults_of_its_status() {
    let status = json!({"type": "object", "default": {}, "properties": {"phase": {"type": "string", "default": "New"}}});
    let admin = with_properties(json!({"spec": anything(), "status": status})).await;
    for query in ["?dryRun=All", ""] {
        let made = admin.post(&format!("{WIDGETS}{query}"), widget("a", json!({}))).await.ok();
        assert_eq!(made["status"], json!({"phase": "New"}), "{query}");
        assert_eq!(made["metadata"].get("resourceVersion").is_some(), query.is_empty());
        assert!(made["metadata"]["managedFields"].is_array());
    }
}

#[tokio::test]
async fn an_apply_may_give_up_all_its_metadata() {
    let admin = with_properties(json!({"spec": anything()})).await;
    let (url, mut first) = (format!("{WIDGETS}/a"), widget("a", json!({"n": 1})));
    first["metadata"]["finalizers"] = json!(["example.com/f"]);
    let made = apply(&admin, &url, first.to_string()).await.ok();
    let second = apply(&admin, &url, widget("a", json!({"n": 1})).to_string()).await.ok();
    assert_eq!(
        (second["metadata"].get("finalizers"), &second["metadata"]["uid"]),
        (None, &made["metadata"]["uid"])
    );
}

#[tokio::test]
async fn unknown_fields_in_embedded_metadata_are_named() {
    let mut embedded = anything();
    embedded["x-kubernetes-embedded-resource"] = true.into();
    let admin = with_properties(json!({"spec": embedded})).await;
    let inner = json!({"apiVersion": "a/v1", "kind": "A", "metadata": {"namespace": "n", "odd": 1}});
    let (code, _, message) =
        admin.post(&format!("{WIDGETS}?fieldValidation=Strict"), widget("a", inner)).await.status();
    assert!(code == 400 && message.ends_with("error: unknown field \"spec.metadata.odd\""), "{message}");
}

#[tokio::test]
async fn yaml_bodies_are_read_as_in_go() {
    let admin = with_properties(json!({"spec": anything()})).await;
    let body = "{apiVersion: example.com/v1, kind: Widget, metadata: {name: a}, spec: {mode: 0400, on: no}}";
    let made = apply(&admin, &format!("{WIDGETS}/a"), body.to_owned()).await.ok();
    assert_eq!(made["spec"], json!({"mode": 256, "true": false}));
}

#[tokio::test]
async fn tables_and_metadata_come_in_the_version_that_is_asked_for() {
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
            let (answer, expected) =
                (collect(admin.send(request).await).await.ok(), format!("meta.k8s.io/{version}"));
            assert_eq!(answer["kind"], form);
            assert_eq!(
                [&answer["apiVersion"], &answer.pointer(inner).unwrap()["apiVersion"]],
                [expected.as_str(); 2],
                "{url}"
            );
        }
    }
}

#[tokio::test]
async fn openapi_has_no_empty_list_that_go_would_drop() {
    let admin = with_properties(json!({"spec": anything()})).await;
    for place in admin.get("/openapi/v3").await.ok()["paths"].as_object().unwrap().keys() {
        let document = admin.get(&format!("/openapi/v3/{place}")).await.ok().to_string();
        assert!(!document.contains("\":[]"), "{place}");
    }
}

#[tokio::test]
async fn admission_speaks_before_a_resource_version_is_refused() {
    let (admin, map) = (admin().await, json!({"metadata": {"name": "a", "resourceVersion": "1"}}));
    assert_eq!(admin.post("/api/v1/namespaces/missing/configmaps", map.clone()).await.code, 404);
    assert_eq!(admin.post("/api/v1/namespaces/default/configmaps", map).await.code, 400);
}
