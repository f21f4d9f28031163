//! Workloads that run on.

use super::{User, merged, template};
use serde_json::{Value, json};

fn spec(resource: &str, more: Value) -> Value {
    let labels = json!({"app": "a"});
    let selector = if resource == "replicationcontrollers" { labels } else { json!({"matchLabels": labels}) };
    merged(json!({"selector": selector, "template": template("Always")}), &more)
}

#[tokio::test(start_paused = true)]
async fn each_replaces_a_failed_pod_is_scaled_and_goes_with_its_pods() {
    let user = User::new().await;
    for resource in ["deployments", "replicasets", "replicationcontrollers", "statefulsets"] {
        user.make(resource, spec(resource, json!({}))).await;
        user.patch(&format!("{}/status", user.pod("app").await), json!({"status": {"phase": "Failed"}}))
            .await;
        user.pod("app").await;
        user.patch(&format!("{resource}/a/scale"), json!({"spec": {"replicas": 2}})).await;
        user.status(&format!("{resource}/a"), json!({"readyReplicas": 2, "observedGeneration": 2})).await;
        user.call("DELETE", resource, json!({"propagationPolicy": "Background"})).await.unwrap();
        user.count("pods", 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn sets_adopt_say_what_a_quota_denies_and_release() {
    for resource in ["replicasets", "replicationcontrollers"] {
        let (user, place) = (User::new().await, format!("{resource}/a"));
        user.make("pods", template("Always")["spec"].take()).await;
        user.make("resourcequotas", json!({"hard": {"pods": "1"}})).await;
        user.status("resourcequotas/a", json!({"used": {"pods": "1"}})).await;
        user.make(resource, spec(resource, json!({"replicas": 2}))).await;
        user.status(
            &place,
            json!({"replicas": 1, "conditions": [{"type": "ReplicaFailure", "reason": "FailedCreate"}]}),
        )
        .await;
        user.patch(&place, json!({"spec": {"replicas": 1}})).await;
        user.status(&place, json!({"replicas": 1, "conditions": null})).await;
        user.patch("pods/a", json!({"metadata": {"labels": null}})).await;
        user.wait("pods/a", |pod| pod["metadata"]["ownerReferences"][0].is_null()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_deployment_takes_over_a_set_and_keeps_no_more_history_than_it_should() {
    let user = User::new().await;
    user.make("replicasets", spec("", json!({}))).await;
    let newer = json!({"revisionHistoryLimit": 0, "template": {"metadata": {"labels": {"new": "yes"}}}});
    user.make("deployments", spec("", newer)).await;
    user.pod("new").await;
    user.wait("replicasets/a", Value::is_null).await;
}

#[tokio::test(start_paused = true)]
async fn an_eviction_waits_until_its_budget_allows_it() {
    let user = User::new().await;
    user.make("replicasets", spec("", json!({}))).await;
    let terms = json!([{"key": "app", "operator": "In", "values": ["a"]}, {"key": "tier", "operator": "NotIn", "values": ["b"]},
        {"key": "app", "operator": "Exists"}, {"key": "tier", "operator": "DoesNotExist"}]);
    user.make("poddisruptionbudgets", json!({"minAvailable": 1, "selector": {"matchExpressions": terms}}))
        .await;
    let pod = user.pod("app").await;
    let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod.strip_prefix("pods/")}});
    for allowed in [0, 1] {
        user.patch("poddisruptionbudgets/a", json!({"spec": {"minAvailable": 1 - allowed}})).await;
        user.status("poddisruptionbudgets/a", json!({"currentHealthy": 1, "disruptionsAllowed": allowed}))
            .await;
        assert_eq!(
            user.call("POST", &format!("{pod}/eviction"), eviction.clone()).await.is_ok(),
            allowed == 1
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_circle_of_owners_goes() {
    let user = User::new().await;
    let owned = |by: &Value| json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": by["name"], "uid": by["uid"], "blockOwnerDeletion": true}]);
    let first = user.call("POST", "configmaps", json!({"metadata": {"name": "a"}})).await.unwrap();
    let second = json!({"metadata": {"name": "b", "ownerReferences": owned(&first["metadata"])}});
    let second = user.call("POST", "configmaps", second).await.unwrap();
    user.patch("configmaps/a", json!({"metadata": {"ownerReferences": owned(&second["metadata"])}})).await;
    user.call("DELETE", "configmaps/a", json!({"propagationPolicy": "Foreground"})).await.unwrap();
    user.count("configmaps", 1).await;
}
