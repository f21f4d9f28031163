//! A malformed stored object can still be read, repaired and deleted, and does not affect other objects.

use std::sync::Arc;

use kube_api::Config;
use kube_store::{MemoryStore, StoreExt};
use serde_json::{Value, json};

use crate::raw::AdminFixture;

const PODS: &str = "/api/v1/namespaces/default/pods";

/// Starts a server on a store with a malformed pod `a` that has these finalizers, and a pod `b` whose JSON is
/// truncated.
async fn server_with_malformed_pods(spec: Value, finalizers: Value) -> AdminFixture {
    let store = Arc::new(MemoryStore::new());
    let metadata = json!({"name": "a", "namespace": "default", "uid": "1", "finalizers": finalizers, "labels": {"x": "y"}});
    let pod = json!({"kind": "Pod", "apiVersion": "v1", "metadata": metadata, "spec": spec, "status": {"phase": "Running"}});
    for (name, text) in [("a", pod.to_string()), ("b", "{\"kind\":".to_owned())] {
        let key = format!("/registry/core/pods/default/{name}");
        store.put(key, text).await.unwrap();
    }
    let admin = AdminFixture::with_store(store, Config::default()).await;
    admin
        .post("/api/v1/namespaces/default/serviceaccounts", json!({"metadata": {"name": "default"}}))
        .await
        .ok();
    let spec = json!({"containers": [{"name": "c", "image": "i"}]});
    admin.post(PODS, json!({"metadata": {"name": "sound"}, "spec": spec})).await.ok();
    admin
}

/// Returns pod specs that no version of the server would accept.
fn malformed_specs() -> [Value; 4] {
    let containers = json!([{"name": "c", "image": "i"}]);
    [
        json!({"containers": containers, "ephemeralContainers": "x"}),
        json!({"containers": [{"name": 1}, 7, containers[0]], "nodeName": {}}),
        json!({"containers": "x"}),
        json!("x"),
    ]
}

#[tokio::test]
async fn malformed_stored_pod_can_be_read_updated_and_deleted() {
    for spec in malformed_specs() {
        let admin = server_with_malformed_pods(spec.clone(), json!(["example.com/wait"])).await;
        let target = format!("{PODS}/a");
        assert_eq!(admin.get(&target).await.ok()["spec"], spec);
        let names: Vec<Value> = {
            let list = admin.get(PODS).await.ok();
            list["items"].as_array().unwrap().iter().map(|pod| pod["metadata"]["name"].clone()).collect()
        };
        assert_eq!(names, ["a", "sound"]);
        let first = admin.get(&format!("{PODS}?limit=1")).await.ok();
        let rest = format!("{PODS}?continue={}", first["metadata"]["continue"].as_str().unwrap());
        assert_eq!(admin.get(&rest).await.ok()["items"][0]["metadata"]["name"], "sound");
        let status = json!({"status": {"phase": "Succeeded"}});
        let ended = admin.patch(&format!("{target}/status"), "strategic-merge-patch", status).await.ok();
        assert_eq!(ended["status"]["phase"], "Succeeded", "its agent can say that it has ended");
        let marked = admin.delete(&target).await.ok();
        assert!(marked["metadata"]["deletionTimestamp"].is_string());
        admin.patch(&target, "merge-patch", json!({"metadata": {"finalizers": null}})).await.ok();
        assert_eq!(admin.get(&target).await.code, 404, "{spec}");
        assert_eq!(admin.delete(&format!("{PODS}/b")).await.code, 200, "what is no JSON can be deleted, too");
        assert_eq!(admin.get(&format!("{PODS}/b")).await.code, 404);
    }
}

#[tokio::test]
async fn update_drops_malformed_stored_fields_with_warning() {
    let [spec, ..] = malformed_specs();
    let admin = server_with_malformed_pods(spec, json!([])).await;
    let target = format!("{PODS}/a");
    let response = admin.patch(&target, "merge-patch", json!({"metadata": {"labels": {"new": "1"}}})).await;
    let warning = response.headers["warning"].to_str().unwrap();
    assert!(warning.contains("spec.ephemeralContainers: removed"), "{warning}");
    let pod = response.ok();
    assert_eq!(pod["metadata"]["labels"], json!({"x": "y", "new": "1"}));
    assert_eq!(pod["spec"]["ephemeralContainers"], Value::Null);
    // A malformed value sent by the client is still rejected.
    let wrong = admin.patch(&target, "merge-patch", json!({"spec": {"ephemeralContainers": "x"}})).await;
    assert_eq!(wrong.code, 422);
}

#[tokio::test]
async fn malformed_stored_pod_can_be_bound() {
    for spec in malformed_specs() {
        let admin = server_with_malformed_pods(spec.clone(), json!([])).await;
        let response = admin.post(&format!("{PODS}/a/binding"), json!({"target": {"name": "n"}})).await;
        assert_eq!(response.code, 201, "{spec}: {response:?}");
        assert_eq!(admin.get(&format!("{PODS}/a")).await.ok()["spec"]["nodeName"], "n");
    }
}

#[tokio::test]
async fn delete_collection_succeeds_despite_malformed_objects() {
    let [spec, ..] = malformed_specs();
    let admin = server_with_malformed_pods(spec, json!([])).await;
    admin.delete(PODS).await.ok();
    assert_eq!(admin.get(PODS).await.ok()["items"], json!([]));
    admin.delete("/api/v1/namespaces/default/serviceaccounts").await.ok();
}
