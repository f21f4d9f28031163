//! Deeply nested objects: a write accepts only what every client can read, and deeper objects in the store stay usable.

use std::sync::Arc;
use std::time::Duration;

use http::{Method, Request};
use http_body_util::{BodyExt, Full};
use kube_api::Config;
use kube_api_schema::nesting::parse;
use kube_store::{MemoryStore, StoreExt};
use serde_json::{Value, json};

use crate::custom::CRDS;
use crate::hooks::{FakeWebhookServer, patch_response};
use crate::raw::{AdminFixture, TestResponse, admin, collect};
use crate::webhooks::register_webhooks;

const TREES: &str = "/apis/example.com/v1/namespaces/default/trees";
const TREES_V2: &str = "/apis/example.com/v2/namespaces/default/trees";
/// The maximum nesting depth of an object whose `managedFields` still fit the limit.
const MAX_OBJECT_DEPTH: usize = 115;
const ACCEPT_HEADERS: [&str; 3] = [
    "application/json",
    "application/json;as=Table;v=v1;g=meta.k8s.io",
    "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io,\
     application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io",
];

fn nested(levels: usize, key: &str, leaf: Value) -> Value {
    (0..levels).fold(leaf, |inner, _| Value::from_iter([(key, inner)]))
}

/// Builds a custom resource nested `levels` deep.
fn tree(name: &str, levels: usize) -> Value {
    let spec = nested(levels - 1, "a", json!(1));
    json!({"apiVersion": "example.com/v1", "kind": "Tree", "metadata": {"name": name}, "spec": spec})
}

async fn create_tree_crd(admin: &AdminFixture, conversion: Value) {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let versions = ["v1", "v2"].map(|name| {
        json!({"name": name, "served": true, "storage": name == "v1", "schema": schema, "subresources": {"status": {}}})
    });
    let names = json!({"plural": "trees", "kind": "Tree"});
    let spec = json!({"group": "example.com", "scope": "Namespaced", "names": names, "versions": versions, "conversion": conversion});
    admin.post(CRDS, json!({"metadata": {"name": "trees.example.com"}, "spec": spec})).await.ok();
}

fn with_cbor() -> Config {
    Config { cbor: true, ..Config::default() }
}

async fn with_trees(admin: AdminFixture) -> AdminFixture {
    create_tree_crd(&admin, json!({"strategy": "None"})).await;
    admin
}

/// Starts a server whose store holds the deepest object that an earlier release accepted, with a finalizer.
async fn with_stored_tree() -> AdminFixture {
    let fields = json!({"f:spec": nested(126, "f:a", json!({}))});
    let entry = json!({"apiVersion": "example.com/v1", "fieldsType": "FieldsV1", "fieldsV1": fields, "manager": "m", "operation": "Update"});
    let mut old = tree("old", 127);
    old["metadata"] = json!({"name": "old", "namespace": "default", "uid": "1", "generation": 1,
        "finalizers": ["example.com/wait"], "managedFields": [entry]});
    let store = Arc::new(MemoryStore::new());
    let encoded = kube_api_schema::object::encode(&old).unwrap();
    store.put("/registry/example.com/trees/default/old", encoded).await.unwrap();
    with_trees(AdminFixture::with_store(store, with_cbor()).await).await
}

fn get_request(target: &str, accept: &str) -> Request<Full<bytes::Bytes>> {
    Request::get(target).header("accept", accept).body(Full::default()).unwrap()
}

/// Returns the response bodies of a get, a list and a watch of one object, in every representation.
async fn read_all_representations(admin: &AdminFixture, collection: &str, name: &str) -> Vec<Vec<u8>> {
    let mut bodies = Vec::new();
    for accept in ACCEPT_HEADERS {
        for target in [format!("{collection}/{name}"), collection.to_owned()] {
            let response = collect(admin.send(get_request(&target, accept)).await).await;
            assert_eq!(response.code, 200, "{target} as {accept}: {response:?}");
            bodies.push(response.bytes.to_vec());
        }
        let mut events =
            admin.send(get_request(&format!("{collection}?watch=true"), accept)).await.into_body();
        let mut line = Vec::new();
        while !line.ends_with(b"\n") {
            let frame = tokio::time::timeout(Duration::from_secs(60), events.frame()).await.unwrap();
            line.extend(frame.unwrap().unwrap().into_data().unwrap());
        }
        bodies.push(line);
    }
    let contains_name =
        |response: &Vec<u8>| String::from_utf8_lossy(response).contains(&format!("\"name\":\"{name}\""));
    assert!(bodies.iter().all(contains_name));
    bodies
}

#[track_caller]
fn assert_too_deep(response: &TestResponse) {
    let (code, _, message) = response.status();
    assert!(code == 400 && message.contains("deep") && message.contains("120"), "{code} {message}");
}

#[tokio::test(start_paused = true)]
async fn object_at_nesting_limit_is_readable_with_serde_json() {
    let admin = with_trees(admin().await).await;
    admin.post(TREES, tree("deep", MAX_OBJECT_DEPTH)).await.ok();
    for response in read_all_representations(&admin, TREES, "deep").await {
        let audited = [br#"{"items":[{"responseObject":"#, &response[..], b"}]}"].concat();
        serde_json::from_slice::<Value>(&audited).unwrap();
    }
    admin.delete(&format!("{TREES}/deep")).await.ok();
}

#[tokio::test(start_paused = true)]
async fn object_over_nesting_limit_is_rejected_by_every_verb_and_format() {
    let admin = with_trees(AdminFixture::with_config(with_cbor()).await).await;
    let version = admin.post(TREES, tree("t", 2)).await.ok()["metadata"]["resourceVersion"].clone();
    let one = format!("{TREES}/t?fieldManager=m");
    let status = format!("{TREES}/t/status");
    for levels in [MAX_OBJECT_DEPTH + 1, 122, 125] {
        let new = tree("new", levels);
        let mut changed = tree("t", levels);
        changed["metadata"]["resourceVersion"] = version.clone();
        let mut cbor = Vec::new();
        ciborium::into_writer(&new, &mut cbor).unwrap();
        let text = |value: &Value| value.to_string().into_bytes();
        let operations = json!([{"op": "replace", "path": "/spec", "value": new["spec"]}]);
        for (method, target, content_type, body) in [
            (Method::POST, TREES, "json", text(&new)),
            (Method::POST, &format!("{TREES}?dryRun=All"), "yaml", text(&new)),
            (Method::POST, TREES, "cbor", cbor),
            (Method::PUT, &one, "json", text(&changed)),
            (Method::PATCH, &one, "merge-patch+json", text(&changed)),
            (Method::PATCH, &one, "json-patch+json", text(&operations)),
            (Method::PATCH, &format!("{one}&force=true"), "apply-patch+yaml", text(&changed)),
            (Method::PATCH, &format!("{TREES}/new?fieldManager=m"), "apply-patch+yaml", text(&new)),
            (Method::PATCH, &status, "merge-patch+json", text(&json!({"status": new["spec"]}))),
        ] {
            assert_too_deep(&admin.call(method, target, &format!("application/{content_type}"), body).await);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn deeply_nested_managed_fields_and_serde_reserved_keys_are_rejected() {
    let admin = with_trees(admin().await).await;
    let maps = "/api/v1/namespaces/default/configmaps";
    let mut map = admin.post(maps, json!({"metadata": {"name": "m"}, "data": {"a": "b"}})).await.ok();
    map["metadata"]["managedFields"][0]["fieldsV1"] = nested(120, "f:a", json!({}));
    assert_too_deep(&admin.put(&format!("{maps}/m"), map).await);

    let mut reserved = tree("t", 2);
    reserved["spec"] = json!({"$serde_json::private::RawValue": 1});
    let (code, _, message) = admin.post(TREES, reserved).await.status();
    assert!(code == 400 && message.contains("reserved key"), "{code} {message}");
}

#[tokio::test]
async fn webhooks_cannot_exceed_nesting_limit() {
    let hooks = FakeWebhookServer::start(|path, request| match path {
        "mutate" => {
            let levels = if request["object"]["metadata"]["name"] == "mutated" { 121 } else { 1 };
            Some(patch_response(
                &json!([{"op": "add", "path": "/more", "value": nested(levels, "a", json!(1))}]),
            ))
        }
        _ => {
            let mut object = request["objects"][0].clone();
            object["apiVersion"] = request["desiredAPIVersion"].clone();
            object["more"] = nested(126, "a", json!(1));
            Some(json!({"convertedObjects": [object], "result": {"status": "Success"}}))
        }
    })
    .await;
    let admin = admin().await;
    let client = &hooks.webhook("convert", json!({}))["clientConfig"];
    let webhook = json!({"clientConfig": client, "conversionReviewVersions": ["v1"]});
    create_tree_crd(&admin, json!({"strategy": "Webhook", "webhook": webhook})).await;
    assert_too_deep(&admin.post(TREES_V2, json!({"metadata": {"name": "converted"}})).await);

    let rule = json!({"apiGroups": ["*"], "apiVersions": ["*"], "resources": ["configmaps", "trees"], "operations": ["CREATE"]});
    register_webhooks(&admin, "Mutating", vec![hooks.webhook("mutate", json!({"rules": [rule]}))]).await;
    assert_too_deep(&admin.post(TREES, tree("mutated", 2)).await);
    admin.post(TREES, tree("deepest", MAX_OBJECT_DEPTH)).await.ok();
    let calls = hooks.count("mutate");
    assert_too_deep(&admin.post(TREES, tree("deeper", 125)).await);
    assert_eq!(hooks.count("mutate"), calls);
}

#[tokio::test(start_paused = true)]
async fn stored_deeply_nested_object_is_served_in_every_version_and_format() {
    let admin = with_stored_tree().await;
    for collection in [TREES, TREES_V2] {
        let bodies = read_all_representations(&admin, collection, "old").await;
        assert_eq!(parse(&bodies[0]).unwrap()["spec"], tree("old", 127)["spec"]);
    }
    for accept in ["application/yaml", "application/cbor"] {
        for target in [TREES, &format!("{TREES}/old")] {
            let response = collect(admin.send(get_request(target, accept)).await).await;
            assert_eq!(response.headers["content-type"], accept);
            assert!(
                String::from_utf8_lossy(&response.bytes).contains("example.com/wait"),
                "{target} {accept}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn finalizer_of_deeply_nested_object_is_removable_by_every_verb() {
    let target = format!("{TREES}/old");
    for verb in ["merge-patch", "json-patch", "update"] {
        let admin = with_stored_tree().await;
        let labelled = admin.patch(&target, "merge-patch", json!({"metadata": {"labels": {"a": "b"}}})).await;
        assert_eq!(labelled.code, 200);
        let mut deleting = parse(&admin.delete(&target).await.bytes).unwrap();
        deleting["metadata"]["finalizers"] = json!([]);
        deleting["metadata"]["managedFields"].as_array_mut().unwrap().reverse();
        let response = match verb {
            "merge-patch" => admin.patch(&target, verb, json!({"metadata": {"finalizers": null}})).await,
            "json-patch" => {
                admin.patch(&target, verb, json!([{"op": "remove", "path": "/metadata/finalizers"}])).await
            }
            _ => admin.put(&target, deleting).await,
        };
        assert_eq!((response.code, admin.get(&target).await.code), (200, 404), "{verb}: {response:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn list_warns_of_undecodable_objects() {
    let store = Arc::new(MemoryStore::new());
    store.put("/registry/core/configmaps/default/broken", "{\"kind\":").await.unwrap();
    let admin = AdminFixture::with_store(store, Config::default()).await;
    let warning = async |namespace: &str| {
        let response = admin.get(&format!("/api/v1/namespaces/{namespace}/configmaps")).await;
        response.headers.get("warning").map(|text| text.to_str().unwrap().to_owned())
    };
    assert!(warning("default").await.unwrap().contains("omits 1 stored object"));
    assert_eq!(warning("kube-public").await, None);
    admin.delete("/api/v1/namespaces/default/configmaps/broken").await.ok();
    assert_eq!(warning("default").await, None);
}
