//! ResourceQuota enforcement.

use futures::future::join_all;
use serde_json::{Value, json};
use test_support::Deadline;

use crate::raw::{AdminFixture, TestResponse, admin};

const QUOTAS: &str = "/api/v1/namespaces/default/resourcequotas";
const PODS: &str = "/api/v1/namespaces/default/pods";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";

async fn with_quota(spec: Value) -> AdminFixture {
    add_quota(admin().await, spec).await
}

async fn add_quota(admin: AdminFixture, spec: Value) -> AdminFixture {
    admin.client().await;
    admin.post(QUOTAS, json!({"metadata": {"name": "q"}, "spec": spec})).await.ok();
    let deadline = Deadline::start();
    // Wait for the watch cache, from which the server learns about quotas.
    while admin.get(&format!("{QUOTAS}?resourceVersion=0")).await.ok()["items"] == json!([]) {
        deadline.yield_now().await;
    }
    admin
}

async fn create_pod(admin: &AdminFixture, name: &str, cpu: &str) -> TestResponse {
    let resources = json!({"requests": {"cpu": cpu}, "limits": {"cpu": cpu}});
    let spec = json!({"containers": [{"name": "c", "image": "i", "resources": resources}]});
    admin.post(PODS, json!({"metadata": {"name": name}, "spec": spec})).await
}

async fn quota_usage(admin: &AdminFixture) -> Value {
    admin.get(&format!("{QUOTAS}/q")).await.ok()["status"]["used"].take()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_pod_creates_never_exceed_resource_quota() {
    let admin = with_quota(json!({"hard": {"pods": "5", "requests.cpu": "2500m"}})).await;
    let names: Vec<String> = (0..20).map(|n| format!("p{n}")).collect();
    let responses = join_all(names.iter().map(|name| create_pod(&admin, name, "500m"))).await;
    let (created, refused): (Vec<_>, Vec<_>) = responses.iter().partition(|response| response.code == 201);
    assert_eq!(created.len(), 5);
    for response in refused {
        let (code, reason, message) = response.status();
        assert_eq!((code, reason.as_str()), (403, "Forbidden"));
        assert!(message.contains("is forbidden: exceeded quota: q, requested: pods=1,requests.cpu=500m, used: pods=5,requests.cpu=2500m, limited: pods=5,requests.cpu=2500m"), "{message}");
    }
    assert_eq!(quota_usage(&admin).await, json!({"pods": "5", "requests.cpu": "2500m"}));
    let first = admin.get(PODS).await.ok()["items"][0]["metadata"]["name"].clone();
    admin.delete(&format!("{PODS}/{}", first.as_str().unwrap())).await.ok();
    assert_eq!(quota_usage(&admin).await, json!({"pods": "4", "requests.cpu": "2"}));
    assert_eq!(create_pod(&admin, "late", "600m").await.code, 403);
    create_pod(&admin, "late", "100m").await.ok();
}

#[tokio::test]
async fn resource_quota_counts_preexisting_objects() {
    let admin = admin().await;
    for name in ["a", "b"] {
        admin.post(SECRETS, json!({"metadata": {"name": name}})).await.ok();
    }
    admin
        .post(
            QUOTAS,
            json!({"metadata": {"name": "q"}, "spec": {"hard": {"secrets": "3", "count/secrets": "9"}}}),
        )
        .await
        .ok();
    let deadline = Deadline::start();
    while admin.get(&format!("{QUOTAS}?resourceVersion=0")).await.ok()["items"] == json!([]) {
        deadline.yield_now().await;
    }
    let dry = admin.post(&format!("{SECRETS}?dryRun=All"), json!({"metadata": {"name": "c"}})).await;
    assert_eq!((dry.code, quota_usage(&admin).await), (201, Value::Null), "nothing is written");
    admin.post(SECRETS, json!({"metadata": {"name": "c"}})).await.ok();
    assert_eq!(quota_usage(&admin).await, json!({"secrets": "3", "count/secrets": "3"}));
    for target in [SECRETS, &format!("{SECRETS}?dryRun=All")] {
        assert_eq!(admin.post(target, json!({"metadata": {"name": "d"}})).await.code, 403, "{target}");
    }
    assert_eq!(
        admin.post(SECRETS, json!({"metadata": {"name": "c"}})).await.code,
        403,
        "there is no room to ask for"
    );
}

#[tokio::test]
async fn resource_claims_count_toward_extended_resource_quota() {
    const DRA: &str = "/apis/resource.k8s.io/v1";
    let server = kube_api::ApiServer::builder(std::sync::Arc::new(kube_store::MemoryStore::new()));
    let server = server.level(kube_api::Level::V1_36).build().await.unwrap();
    let admin = AdminFixture { service: server.as_user(kube_api::User::admin()), server };
    let admin = add_quota(admin, json!({"hard": {"requests.a.b/gpu": "3"}})).await;
    let class = json!({"metadata": {"name": "gpu"}, "spec": {"extendedResourceName": "a.b/gpu"}});
    admin.post(&format!("{DRA}/deviceclasses"), class).await.ok();
    let containers = json!([{"name": "c", "image": "i", "resources": {"limits": {"a.b/gpu": "2"}}}]);
    let pod =
        admin.post(PODS, json!({"metadata": {"name": "p"}, "spec": {"containers": containers}})).await.ok();
    let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": pod["metadata"]["uid"], "controller": true});
    let annotations = json!({"resource.kubernetes.io/extended-resource-claim": "true"});
    let of_pod = |name: &str| json!({"name": name, "annotations": annotations, "ownerReferences": [owner]});
    for (metadata, count, code, used) in [
        (of_pod("first"), 2, 201, "2"),
        (of_pod("second"), 2, 403, "2"),
        (json!({"name": "plain"}), 1, 201, "3"),
        (json!({"name": "excess"}), 1, 403, "3"),
    ] {
        let requests = json!([{"name": "r", "exactly": {"deviceClassName": "gpu", "count": count}}]);
        let claim = json!({"metadata": metadata, "spec": {"devices": {"requests": requests}}});
        let response = admin.post(&format!("{DRA}/namespaces/default/resourceclaims"), claim).await;
        assert_eq!(response.code, code, "{metadata}: {}", response.json());
        assert_eq!(quota_usage(&admin).await, json!({"requests.a.b/gpu": used}), "{metadata}");
    }
}
