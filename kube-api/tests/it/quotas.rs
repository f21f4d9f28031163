//! ResourceQuota enforcement.

use futures::future::join_all;
use serde_json::{Value, json};
use test_support::Deadline;

use crate::raw::{AdminFixture, TestResponse, admin};

const QUOTAS: &str = "/api/v1/namespaces/default/resourcequotas";
const PODS: &str = "/api/v1/namespaces/default/pods";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";

async fn with_quota(spec: Value) -> AdminFixture {
    let admin = admin().await;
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
