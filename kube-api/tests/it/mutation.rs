//! What mutating webhooks see, and what they may change.

use serde_json::{Value, json};

use crate::hooks::{Hooks, patched};
use crate::raw::{Admin, admin};
use crate::webhooks::register;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// A server whose webhook is behind a redirect, and answers with the patch in the object's data.
async fn obedient() -> (Admin, Hooks) {
    let hooks = Hooks::start(|path, request| {
        let patch = request["object"]["data"]["patch"].as_str();
        Some(match patch {
            Some(patch) if path == "here" => patched(&serde_json::from_str(patch).unwrap()),
            _ => json!({"location": "here", "keepsMethod": true}),
        })
    })
    .await;
    let admin = admin().await;
    register(&admin, "Mutating", vec![hooks.webhook("moved", json!({}))]).await;
    (admin, hooks)
}

fn asking(op: &str, field: &str, value: Value) -> Value {
    let patch = json!([{"op": op, "path": format!("/metadata/{field}"), "value": value}]);
    json!({"metadata": {"generateName": "p-"}, "data": {"patch": patch.to_string()}})
}

fn last(hooks: &Hooks) -> Value {
    hooks.calls.lock().unwrap().last().unwrap().1.clone()
}

#[tokio::test]
async fn a_webhook_may_name_an_object() {
    let (admin, hooks) = obedient().await;
    admin.post(MAPS, asking("add", "name", json!("chosen"))).await.ok();
    assert_eq!(last(&hooks)["object"]["metadata"].get("name"), None);
    assert_eq!(admin.get(&format!("{MAPS}/chosen")).await.ok()["metadata"]["name"], "chosen");
    assert_eq!(admin.post(MAPS, asking("add", "name", json!("chosen"))).await.code, 409);
    let made = admin.post(MAPS, asking("replace", "generateName", json!("q-"))).await.ok();
    assert!(made["metadata"]["name"].as_str().unwrap().starts_with("q-"), "{made}");
    assert_eq!(admin.post(MAPS, asking("add", "name", json!("No/Name"))).await.code, 422);
    assert_eq!(admin.post(MAPS, asking("add", "namespace", json!("kube-system"))).await.code, 400);
    let mut applied = asking("add", "name", json!("other"));
    (applied["apiVersion"], applied["kind"]) = ("v1".into(), "ConfigMap".into());
    let url = format!("{MAPS}/named?fieldManager=m");
    assert_eq!(
        admin.call(http::Method::PATCH, &url, "application/apply-patch+yaml", applied.to_string()).await.code,
        400
    );
}

#[tokio::test]
async fn a_webhook_sees_and_may_change_managed_fields() {
    let (admin, hooks) = obedient().await;
    let manager = |object: &Value| object["metadata"]["managedFields"][0]["manager"].clone();
    for (op, field, value, expected) in [
        ("replace", "managedFields/0/manager", "other", json!("other")),
        ("replace", "managedFields/0/operation", "Malformed", json!("m")),
        ("remove", "managedFields", "", Value::Null),
    ] {
        let made = admin.post(&format!("{MAPS}?fieldManager=m"), asking(op, field, value.into())).await.ok();
        assert_eq!(manager(&made), expected, "{field}");
    }
    let map = json!({"metadata": {"name": "a"}, "data": {"patch": "null"}});
    admin.post(&format!("{MAPS}?fieldManager=m"), map).await.ok();
    admin.patch(&format!("{MAPS}/a"), "merge-patch", json!({"data": {"b": "c"}})).await.ok();
    let count = |side: &str| last(&hooks)[side]["metadata"]["managedFields"].as_array().unwrap().len();
    assert_eq!((count("oldObject"), count("object")), (1, 2));
}

#[tokio::test]
async fn redirects_have_an_end() {
    let (admin, hooks) = obedient().await;
    let (code, _, message) = admin.post(MAPS, json!({"metadata": {"name": "a"}})).await.status();
    assert!(code == 500 && message.ends_with("stopped after 10 redirects"), "{message}");
    assert_eq!(hooks.count("here"), 9);
}
