//! Reinvocation of mutating webhooks while their configurations change, and for the server's own writes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use serde_json::json;
use test_support::Deadline;

use super::{MAPS, config_map, register_webhooks};
use crate::hooks::{FakeWebhookServer, patch_response};
use crate::raw::admin;

#[tokio::test(flavor = "multi_thread")]
async fn webhook_is_reinvoked_after_earlier_configuration_is_added() {
    let (resume, resumed) = mpsc::channel();
    let resumed = Mutex::new(resumed);
    let hooks = FakeWebhookServer::start(move |path, _| {
        if path != "second" {
            return Some(json!({"allowed": true}));
        }
        tokio::task::block_in_place(|| resumed.lock().unwrap().recv()).ok()?;
        Some(patch_response(&json!([{"op": "add", "path": "/data/second", "value": "yes"}])))
    })
    .await;

    let admin = admin().await;
    let conditions = json!([{"name": "a", "expression": "object.metadata.name == 'a'"}]);
    let webhook = |path| {
        let fields =
            json!({"reinvocationPolicy": "IfNeeded", "timeoutSeconds": 30, "matchConditions": conditions});
        hooks.webhook(path, fields)
    };
    register_webhooks(&admin, "Mutating", vec![webhook("first"), webhook("second")]).await;

    let add_configuration = async {
        let deadline = Deadline::start();
        while hooks.count("second") == 0 {
            deadline.sleep(Duration::from_millis(5)).await;
        }

        // A configuration is named after its number of webhooks, so this one sorts first.
        register_webhooks(&admin, "Mutating", vec![webhook("added")]).await;
        resume.send(()).unwrap();
    };
    let (created, ()) =
        tokio::join!(admin.post(MAPS, config_map("a", json!({"own": "1"}))), add_configuration);

    created.ok();
    assert_eq!(["first", "second", "added"].map(|path| hooks.count(path)), [2, 1, 0]);
}

#[tokio::test]
async fn webhook_is_reinvoked_for_the_servers_own_write() {
    let is_reinvoked = Arc::new(AtomicBool::new(false));
    let reinvoked = Arc::clone(&is_reinvoked);
    let hooks = FakeWebhookServer::start(move |path, request| {
        if path == "second" {
            let patch = json!([{"op": "add", "path": "/metadata/labels", "value": {"second": "yes"}}]);
            return Some(patch_response(&patch));
        }

        // Only a second pass shows the first webhook a label that is not stored.
        let has_label = |version: &str| request[version]["metadata"]["labels"]["second"] == "yes";
        if has_label("object") && !has_label("oldObject") {
            reinvoked.store(true, Ordering::Relaxed);
        }
        Some(json!({"allowed": true}))
    })
    .await;

    // The server writes the status of a CRD. The registration is probed with a ConfigMap.
    let admin = admin().await;
    let rules = json!([{"apiGroups": ["*"], "apiVersions": ["v1"], "operations": ["CREATE", "UPDATE"],
        "resources": ["configmaps", "customresourcedefinitions/status"]}]);
    let webhook = |path| hooks.webhook(path, json!({"reinvocationPolicy": "IfNeeded", "rules": rules}));
    register_webhooks(&admin, "Mutating", vec![webhook("first"), webhook("second")]).await;

    let version = json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
    let spec = json!({"group": "example.com", "scope": "Cluster", "names": {"plural": "things", "kind": "Thing"},
        "versions": [version]});
    let crd = json!({"metadata": {"name": "things.example.com"}, "spec": spec});
    admin.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd).await.ok();

    let deadline = Deadline::start();
    while !is_reinvoked.load(Ordering::Relaxed) {
        deadline.sleep(Duration::from_millis(5)).await;
    }
}
