//! Unusual requests that upstream accepts, and that clients in other languages send.

use http::Method;
use serde_json::json;

use crate::custom::{CRDS, WIDGETS, definition, widget};
use crate::raw::admin;

const JSON: &str = "application/json";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

#[tokio::test]
async fn strategic_patch_ignores_kind_and_accepts_whole_floats() {
    let admin = admin().await;
    let template =
        json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let spec = json!({"selector": {"matchLabels": {"a": "b"}}, "template": template});
    let mut whole = admin.post(DEPLOYMENTS, json!({"metadata": {"name": "a"}, "spec": spec})).await.ok();
    whole["spec"]["replicas"] = 3.into();
    let target = format!("{DEPLOYMENTS}/a");
    let scale = format!("{DEPLOYMENTS}/a/scale");
    assert_eq!(admin.patch(&scale, "merge-patch", whole.clone()).await.code, 400);
    let scaled = admin.patch(&scale, "strategic-merge-patch", whole).await.ok();
    assert_eq!((&scaled["kind"], &scaled["spec"]["replicas"]), (&json!("Scale"), &json!(3)));
    let patch = |replicas: f64| json!({"apiVersion": "v1", "kind": "Other", "spec": {"replicas": replicas}});
    let patched = admin.patch(&target, "strategic-merge-patch", patch(2.0)).await.ok();
    assert_eq!((&patched["kind"], &patched["spec"]["replicas"]), (&json!("Deployment"), &json!(2)));
    assert_eq!(admin.patch(&target, "strategic-merge-patch", patch(2.5)).await.code, 422);
}

#[tokio::test]
async fn unpaired_surrogate_becomes_replacement_character() {
    let admin = admin().await;
    let map = format!("{MAPS}/a");
    let body = r#"{"metadata": {"name": "a"}, "data": {"a": "cut\ud83d"}}"#;
    let operations = r#"[{"op": "add", "path": "/data/a", "value": "cut\ud83d"}]"#;
    for (method, target, content_type, body) in [
        (Method::POST, MAPS, JSON, body),
        (Method::PUT, &map, JSON, body),
        (Method::PATCH, &map, "application/merge-patch+json", body),
        (Method::PATCH, &map, "application/json-patch+json", operations),
    ] {
        let written = admin.call(method, target, content_type, body.to_owned()).await.ok();
        assert_eq!(written["data"]["a"], "cut\u{fffd}", "{content_type}");
    }
}

#[tokio::test]
async fn rbac_names_may_be_long_or_contain_backslashes() {
    let admin = admin().await;
    let roles = "/apis/rbac.authorization.k8s.io/v1/clusterroles";
    for name in [r"DOMAIN\user".to_owned(), "a".repeat(300)] {
        admin.post(roles, json!({"metadata": {"name": name}})).await.ok();
        admin.delete(&format!("{roles}/{}", name.replace('\\', "%5C"))).await.ok();
    }
}

#[tokio::test]
async fn list_in_empty_namespace_covers_all_namespaces() {
    let admin = admin().await;
    admin.post(MAPS, json!({"metadata": {"name": "a"}})).await.ok();
    let list = admin.get("/api/v1/namespaces//configmaps?fieldSelector=metadata.name%3Da").await.ok();
    assert_eq!(list["items"][0]["metadata"]["namespace"], "default");
    assert_eq!(admin.get("/apis/apps/v1/namespaces//deployments").await.ok()["kind"], "DeploymentList");
    assert_eq!(admin.delete("/api/v1/namespaces//nodes").await.code, 404);
}

#[tokio::test]
async fn options_without_effect_are_not_rejected() {
    let admin = admin().await;
    let map = |version: &str| json!({"metadata": {"name": "a", "resourceVersion": version}});
    admin.post(&format!("{MAPS}?dryRun=All"), map("7")).await.ok();
    for (query, body) in [("", "null"), ("orphanDependents=true", r#"{"propagationPolicy": "Background"}"#)] {
        assert_ne!(admin.post(MAPS, map("unknown")).await.ok()["metadata"]["resourceVersion"], "unknown");
        admin.get(&format!("{MAPS}?includeObject=unknown")).await.ok();
        admin.call(Method::DELETE, &format!("{MAPS}/a?{query}"), JSON, body.to_owned()).await.ok();
        assert_eq!(admin.get(&format!("{MAPS}/a")).await.code, 404);
    }
}

#[tokio::test]
async fn cel_rule_may_chain_many_conditionals() {
    let admin = admin().await;
    for (branches, code) in [(10_000, 422), (140, 201)] {
        let rule = "!has(self.metadata) ? false : ".repeat(branches) + "true";
        let mut crd = definition();
        crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["x-kubernetes-validations"] =
            json!([{"rule": rule}]);
        assert_eq!(admin.post(CRDS, crd).await.code, code, "{branches}");
    }
    admin.post(WIDGETS, widget("a", json!({"color": "red"}))).await.ok();
}
