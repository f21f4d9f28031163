//! The objects that mutating webhooks receive, and the changes that they may make.

use serde_json::{Value, json};

use crate::hooks::{FakeWebhookServer, patch_response};
use crate::raw::{AdminFixture, admin};
use crate::webhooks::register_webhooks;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// Starts a server with a mutating webhook behind a redirect, which returns the patch stored in the object's
/// `data`.
async fn server_with_patching_webhook() -> (AdminFixture, FakeWebhookServer) {
    let hooks = FakeWebhookServer::start(|path, request| {
        let patch = request["object"]["data"]["patch"].as_str();
        Some(match patch {
            Some(patch) if path == "here" => patch_response(&serde_json::from_str(patch).unwrap()),
            _ => json!({"location": "here", "keepsMethod": true}),
        })
    })
    .await;
    let admin = admin().await;
    register_webhooks(&admin, "Mutating", vec![hooks.webhook("moved", json!({}))]).await;
    (admin, hooks)
}

fn config_map_with_patch(op: &str, field: &str, value: Value) -> Value {
    let patch = json!([{"op": op, "path": format!("/metadata/{field}"), "value": value}]);
    json!({"metadata": {"generateName": "p-"}, "data": {"patch": patch.to_string()}})
}

fn last_review_request(hooks: &FakeWebhookServer) -> Value {
    hooks.calls.lock().unwrap().last().unwrap().1.clone()
}

#[tokio::test]
async fn mutating_webhook_can_set_generated_name() {
    let (admin, hooks) = server_with_patching_webhook().await;
    admin.post(MAPS, config_map_with_patch("add", "name", json!("chosen"))).await.ok();
    assert_eq!(last_review_request(&hooks)["object"]["metadata"].get("name"), None);
    assert_eq!(admin.get(&format!("{MAPS}/chosen")).await.ok()["metadata"]["name"], "chosen");
    assert_eq!(admin.post(MAPS, config_map_with_patch("add", "name", json!("chosen"))).await.code, 409);
    let created = admin.post(MAPS, config_map_with_patch("replace", "generateName", json!("q-"))).await.ok();
    assert!(created["metadata"]["name"].as_str().unwrap().starts_with("q-"), "{created}");
    assert_eq!(admin.post(MAPS, config_map_with_patch("add", "name", json!("No/Name"))).await.code, 422);
    assert_eq!(
        admin.post(MAPS, config_map_with_patch("add", "namespace", json!("kube-system"))).await.code,
        400
    );
    let mut applied = config_map_with_patch("add", "name", json!("other"));
    applied["apiVersion"] = "v1".into();
    applied["kind"] = "ConfigMap".into();
    let url = format!("{MAPS}/named?fieldManager=m");
    assert_eq!(
        admin.call(http::Method::PATCH, &url, "application/apply-patch+yaml", applied.to_string()).await.code,
        400
    );
}

#[tokio::test]
async fn mutating_webhook_sees_and_can_change_managed_fields() {
    let (admin, hooks) = server_with_patching_webhook().await;
    let manager = |object: &Value| object["metadata"]["managedFields"][0]["manager"].clone();
    for (op, field, value, expected) in [
        ("replace", "managedFields/0/manager", "other", json!("other")),
        ("replace", "managedFields/0/operation", "Malformed", json!("m")),
        ("remove", "managedFields", "", Value::Null),
    ] {
        let created = admin
            .post(&format!("{MAPS}?fieldManager=m"), config_map_with_patch(op, field, value.into()))
            .await
            .ok();
        assert_eq!(manager(&created), expected, "{field}");
    }
    let map = json!({"metadata": {"name": "a"}, "data": {"patch": "null"}});
    admin.post(&format!("{MAPS}?fieldManager=m"), map).await.ok();
    admin.patch(&format!("{MAPS}/a"), "merge-patch", json!({"data": {"b": "c"}})).await.ok();
    let count =
        |side: &str| last_review_request(&hooks)[side]["metadata"]["managedFields"].as_array().unwrap().len();
    assert_eq!((count("oldObject"), count("object")), (1, 2));
}

#[tokio::test]
async fn webhook_call_follows_at_most_ten_redirects() {
    let (admin, hooks) = server_with_patching_webhook().await;
    let (code, _, message) = admin.post(MAPS, json!({"metadata": {"name": "a"}})).await.status();
    assert!(code == 500 && message.ends_with("stopped after 10 redirects"), "{message}");
    assert_eq!(hooks.count("here"), 9);
}
