//! Several API servers on one store. A server's stale cache must never hide another server's recent write.

use std::sync::Arc;

use http::Method;
use kube_api::auth::AuthorizationMode;
use kube_api::{ApiServer, Config, User};
use kube_store::MemoryStore;
use serde_json::{Value, json};

use crate::raw::{AdminFixture, TestResponse};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

async fn two_servers() -> [AdminFixture; 2] {
    let store = Arc::new(MemoryStore::new());
    [
        AdminFixture::with_store(Arc::clone(&store), Config::default()).await,
        AdminFixture::with_store(store, Config::default()).await,
    ]
}

async fn patch(admin: &AdminFixture, patch: Value) -> TestResponse {
    let target = format!("{MAPS}/a");
    admin.call(Method::PATCH, &target, "application/merge-patch+json", patch.to_string()).await
}

#[tokio::test]
async fn alternating_patches_from_two_servers_lose_no_updates() {
    let [one, other] = two_servers().await;
    one.post(MAPS, json!({"metadata": {"name": "a"}})).await.ok();
    for round in 0..20 {
        for (admin, key) in [(&one, "one"), (&other, "other"), (&other, "again")] {
            patch(admin, json!({"data": {(format!("{key}-{round}")): "x"}})).await.ok();
        }
    }
    assert_eq!(one.get(&format!("{MAPS}/a")).await.ok()["data"].as_object().unwrap().len(), 60);
}

#[tokio::test]
async fn stale_cache_never_decides_write_outcome() {
    let [one, other] = two_servers().await;
    let target = format!("{MAPS}/a");
    one.post(MAPS, json!({"metadata": {"name": "a"}, "immutable": true, "data": {"a": "b"}})).await.ok();
    for round in 0..10 {
        one.delete(&target).await.ok();
        let created = other.post(MAPS, json!({"metadata": {"name": "a"}, "data": {"a": "c"}})).await.ok();
        // The server may still have the deleted immutable object cached, but the recreated object is mutable.
        let mut changed = created.clone();
        changed["data"]["a"] = format!("{round}").into();
        let put = one.call(Method::PUT, &target, "application/json", changed.to_string()).await.ok();
        // This patch is a no-op on the stored object, which differs from the other server's cached copy.
        let same = patch(&other, json!({"data": {"a": format!("{round}")}})).await.ok();
        assert_eq!(same["metadata"]["resourceVersion"], put["metadata"]["resourceVersion"]);
        let late = other.call(Method::PUT, &target, "application/json", created.to_string()).await;
        assert_eq!(late.status().0, 409);
        other.delete(&target).await.ok();
        assert_eq!(patch(&one, json!({"data": {"b": "c"}})).await.status().0, 404);
        one.post(MAPS, json!({"metadata": {"name": "a"}, "immutable": true, "data": {"a": "b"}})).await.ok();
    }
}

#[tokio::test]
async fn admission_sees_latest_writes_made_through_same_server() {
    let [one, _] = two_servers().await;
    for round in 0..10 {
        let name = format!("n{round}");
        one.post("/api/v1/namespaces", json!({"metadata": {"name": name}})).await.ok();
        let maps = format!("/api/v1/namespaces/{name}/configmaps");
        one.post(&maps, json!({"metadata": {"name": "a"}})).await.ok();
        one.delete(&format!("/api/v1/namespaces/{name}")).await.ok();
        let (code, _, message) = one.post(&maps, json!({"metadata": {"name": "b"}})).await.status();
        assert!(code == 403 && message.contains("is being terminated"), "{code} {message}");
    }
}

#[tokio::test]
async fn create_fails_in_namespace_deleted_by_other_server() {
    let [one, other] = two_servers().await;
    for round in 0..10 {
        let name = format!("n{round}");
        let namespaces = "/api/v1/namespaces".to_owned();
        let maps = format!("/api/v1/namespaces/{name}/configmaps");
        one.post(&namespaces, json!({"metadata": {"name": name}})).await.ok();
        one.post(&maps, json!({"metadata": {"name": "a"}})).await.ok();
        other.delete(&format!("{namespaces}/{name}")).await.ok();
        let (code, _, message) = one.post(&maps, json!({"metadata": {"name": "b"}})).await.status();
        assert!(code == 403 && message.contains("is being terminated"), "{code} {message}");
    }
}

#[tokio::test]
async fn pdb_created_by_other_server_blocks_eviction_immediately() {
    const PODS: &str = "/api/v1/namespaces/default/pods";
    let [one, other] = two_servers().await;
    one.client().await;
    let spec = json!({"containers": [{"name": "c", "image": "i"}]});
    one.post(PODS, json!({"metadata": {"name": "p", "labels": {"a": "b"}}, "spec": spec})).await.ok();
    one.patch(&format!("{PODS}/p/status"), "merge-patch", json!({"status": {"phase": "Running"}})).await.ok();
    let spec = json!({"minAvailable": 1, "selector": {"matchLabels": {"a": "b"}}});
    let budgets = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";
    other.post(budgets, json!({"metadata": {"name": "b"}, "spec": spec})).await.ok();
    let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "p", "namespace": "default"}});
    assert_eq!(one.post(&format!("{PODS}/p/eviction"), eviction).await.code, 429);
}

#[tokio::test]
async fn restart_lists_rbac_resources_once_and_writes_none() {
    let store = Arc::new(MemoryStore::new());
    let start = async || {
        let builder = ApiServer::builder(Arc::clone(&store) as _).authorization([AuthorizationMode::Rbac]);
        let server = builder.build().await.unwrap();
        AdminFixture { service: server.as_user(User::admin()), server }
    };
    drop(start().await);
    let page = start().await.get("/metrics").await;
    let page = std::str::from_utf8(&page.bytes).unwrap();
    for plural in ["clusterroles", "clusterrolebindings", "roles", "rolebindings"] {
        let calls = |operation: &str| {
            let kind = format!("type=\"rbac.authorization.k8s.io/{plural}\"");
            let line = format!("etcd_requests_total{{operation=\"{operation}\",{kind}}} ");
            page.lines().find_map(|found| found.strip_prefix(&line)?.parse().ok()).unwrap_or(0)
        };
        let all = ["list", "get", "create", "update", "delete"].map(calls);
        assert_eq!(all, [1, 0, 0, 0, 0], "{plural}");
    }
}
