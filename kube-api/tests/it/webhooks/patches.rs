//! The patches of mutating webhooks.

use serde_json::json;

use super::{MAPS, config_map, register_webhooks};
use crate::custom::{WIDGETS, server_with_widget_crd};
use crate::hooks::{FakeWebhookServer, patch_response};
use crate::raw::admin;

#[tokio::test]
async fn webhook_patch_may_be_an_array_of_bytes() {
    let patch = json!([{"op": "add", "path": "/data", "value": {"a": "b"}}]).to_string();
    let response = json!({"allowed": true, "patchType": "JSONPatch", "patch": patch.as_bytes()});
    let hooks = FakeWebhookServer::start(move |_, _| Some(response.clone())).await;
    let admin = admin().await;
    register_webhooks(&admin, "Mutating", vec![hooks.webhook("bytes", json!({}))]).await;

    let created = admin.post(MAPS, config_map("a", json!({}))).await.ok();

    assert_eq!(created["data"], json!({"a": "b"}));
}

#[tokio::test]
async fn webhook_patch_that_is_not_encoded_is_a_failed_call() {
    let patch = json!([{"op": "add", "path": "/data", "value": {"a": "b"}}]);
    let hooks = FakeWebhookServer::start(move |_, _| Some(json!({"allowed": true, "patch": patch}))).await;

    for (policy, code) in [("Fail", 500), ("Ignore", 201)] {
        let admin = admin().await;
        register_webhooks(&admin, "Mutating", vec![hooks.webhook("raw", json!({"failurePolicy": policy}))])
            .await;

        assert_eq!(admin.post(MAPS, config_map("a", json!({}))).await.code, code, "{policy}");
    }
}

#[tokio::test]
async fn unknown_field_is_pruned_after_the_last_mutating_webhook() {
    let hooks = FakeWebhookServer::start(|path, request| {
        Some(match path {
            "first" => patch_response(&json!([{"op": "add", "path": "/spec/hint", "value": 4}])),
            "second" => {
                patch_response(&json!([{"op": "copy", "from": "/spec/hint", "path": "/spec/replicas"}]))
            }
            _ => json!({"allowed": request["object"]["spec"]["hint"].is_null()}),
        })
    })
    .await;
    let admin = server_with_widget_crd().await;
    let rule =
        json!({"apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"], "operations": ["CREATE"]});
    let webhook = |path| hooks.webhook(path, json!({"rules": [rule]}));
    register_webhooks(&admin, "Validating", vec![webhook("check")]).await;
    register_webhooks(&admin, "Mutating", vec![webhook("first"), webhook("second")]).await;
    // Until the mutating webhooks are active, the probe for them also reaches the validating one.
    let probes = hooks.count("check");

    let created =
        admin.post(WIDGETS, json!({"metadata": {"name": "a"}, "spec": {"color": "red"}})).await.ok();

    assert_eq!(created["spec"], json!({"color": "red", "replicas": 4}));
    assert_eq!(hooks.count("check"), probes + 1);
}
