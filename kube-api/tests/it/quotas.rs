//! What the objects of a namespace may add up to.

use futures::future::join_all;
use serde_json::{Value, json};
use test_support::Deadline;

use crate::raw::{Admin, Answer, admin};

const QUOTAS: &str = "/api/v1/namespaces/default/resourcequotas";
const PODS: &str = "/api/v1/namespaces/default/pods";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";

async fn with_quota(spec: Value) -> Admin {
    let admin = admin().await;
    admin.client().await;
    admin.post(QUOTAS, json!({"metadata": {"name": "q"}, "spec": spec})).await.ok();
    let deadline = Deadline::start();
    // Whether there are quotas the server learns from its watch cache.
    while admin.get(&format!("{QUOTAS}?resourceVersion=0")).await.ok()["items"] == json!([]) {
        deadline.yield_now().await;
    }
    admin
}

async fn pod(admin: &Admin, name: &str, cpu: &str) -> Answer {
    let resources = json!({"requests": {"cpu": cpu}, "limits": {"cpu": cpu}});
    let spec = json!({"containers": [{"name": "c", "image": "i", "resources": resources}]});
    admin.post(PODS, json!({"metadata": {"name": name}, "spec": spec})).await
}

async fn used(admin: &Admin) -> Value {
    admin.get(&format!("{QUOTAS}/q")).await.ok()["status"]["used"].take()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn however_many_come_at_once_none_gets_what_is_not_there() {
    let admin = with_quota(json!({"hard": {"pods": "5", "requests.cpu": "2500m"}})).await;
    let names: Vec<String> = (0..20).map(|n| format!("p{n}")).collect();
    let answers = join_all(names.iter().map(|name| pod(&admin, name, "500m"))).await;
    let (made, refused): (Vec<_>, Vec<_>) = answers.iter().partition(|answer| answer.code == 201);
    assert_eq!(made.len(), 5);
    for answer in refused {
        let (code, reason, message) = answer.status();
        assert_eq!((code, reason.as_str()), (403, "Forbidden"));
        assert!(message.contains("is forbidden: exceeded quota: q, requested: pods=1,requests.cpu=500m, used: pods=5,requests.cpu=2500m, limited: pods=5,requests.cpu=2500m"), "{message}");
    }
    assert_eq!(used(&admin).await, json!({"pods": "5", "requests.cpu": "2500m"}));
    let first = admin.get(PODS).await.ok()["items"][0]["metadata"]["name"].clone();
    admin.delete(&format!("{PODS}/{}", first.as_str().unwrap())).await.ok();
    assert_eq!(used(&admin).await, json!({"pods": "4", "requests.cpu": "2"}));
    assert_eq!(pod(&admin, "late", "600m").await.code, 403);
    pod(&admin, "late", "100m").await.ok();
}

#[tokio::test]
async fn a_quota_knows_what_was_there_before_it() {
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
    assert_eq!((dry.code, used(&admin).await), (201, Value::Null), "nothing is written");
    admin.post(SECRETS, json!({"metadata": {"name": "c"}})).await.ok();
    assert_eq!(used(&admin).await, json!({"secrets": "3", "count/secrets": "3"}));
    for target in [SECRETS, &format!("{SECRETS}?dryRun=All")] {
        assert_eq!(admin.post(target, json!({"metadata": {"name": "d"}})).await.code, 403, "{target}");
    }
    assert_eq!(
        admin.post(SECRETS, json!({"metadata": {"name": "c"}})).await.code,
        403,
        "there is no room to ask for"
    );
}
