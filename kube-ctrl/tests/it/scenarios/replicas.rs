//! User scenarios for long-running workloads.

use super::{ClusterUserClient, merged, template};
use serde_json::{Value, json};

fn spec(resource: &str, more: Value) -> Value {
    let labels = json!({"app": "a"});
    let selector = if resource == "replicationcontrollers" { labels } else { json!({"matchLabels": labels}) };
    merged(json!({"selector": selector, "template": template("Always")}), &more)
}

#[tokio::test(start_paused = true)]
async fn workloads_replace_failed_pods_then_scale_and_delete_their_pods() {
    let user = ClusterUserClient::new().await;
    for resource in ["deployments", "replicasets", "replicationcontrollers", "statefulsets"] {
        user.create(resource, spec(resource, json!({}))).await;
        user.patch(
            &format!("{}/status", user.running_pod("app").await),
            json!({"status": {"phase": "Failed"}}),
        )
        .await;
        user.running_pod("app").await;
        user.patch(&format!("{resource}/a/scale"), json!({"spec": {"replicas": 2}})).await;
        user.wait_for_status(&format!("{resource}/a"), json!({"readyReplicas": 2, "observedGeneration": 2}))
            .await;
        user.call("DELETE", resource, json!({"propagationPolicy": "Background"})).await.unwrap();
        user.wait_for_count("pods", 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn replicasets_adopt_and_release_pods_and_report_quota_denial() {
    for resource in ["replicasets", "replicationcontrollers"] {
        let user = ClusterUserClient::new().await;
        let path = format!("{resource}/a");
        user.create("pods", template("Always")["spec"].take()).await;
        user.create("resourcequotas", json!({"hard": {"pods": "1"}})).await;
        user.wait_for_status("resourcequotas/a", json!({"used": {"pods": "1"}})).await;
        user.create(resource, spec(resource, json!({"replicas": 2}))).await;
        user.wait_for_status(
            &path,
            json!({"replicas": 1, "conditions": [{"type": "ReplicaFailure", "reason": "FailedCreate"}]}),
        )
        .await;
        user.patch(&path, json!({"spec": {"replicas": 1}})).await;
        user.wait_for_status(&path, json!({"replicas": 1, "conditions": null})).await;
        user.patch("pods/a", json!({"metadata": {"labels": null}})).await;
        user.wait_for("pods/a", |pod| pod["metadata"]["ownerReferences"][0].is_null()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn deployment_adopts_replicaset_and_enforces_history_limit() {
    let user = ClusterUserClient::new().await;
    user.create("replicasets", spec("", json!({}))).await;
    let newer = json!({"revisionHistoryLimit": 0, "template": {"metadata": {"labels": {"new": "yes"}}}});
    user.create("deployments", spec("", newer)).await;
    user.running_pod("new").await;
    user.wait_for("replicasets/a", Value::is_null).await;
}

#[tokio::test(start_paused = true)]
async fn eviction_is_denied_until_pdb_allows_it() {
    let user = ClusterUserClient::new().await;
    user.create("replicasets", spec("", json!({}))).await;
    let terms = json!([{"key": "app", "operator": "In", "values": ["a"]}, {"key": "tier", "operator": "NotIn", "values": ["b"]},
        {"key": "app", "operator": "Exists"}, {"key": "tier", "operator": "DoesNotExist"}]);
    user.create("poddisruptionbudgets", json!({"minAvailable": 1, "selector": {"matchExpressions": terms}}))
        .await;
    let pod = user.running_pod("app").await;
    let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod.strip_prefix("pods/")}});
    for allowed in [0, 1] {
        user.patch("poddisruptionbudgets/a", json!({"spec": {"minAvailable": 1 - allowed}})).await;
        user.wait_for_status(
            "poddisruptionbudgets/a",
            json!({"currentHealthy": 1, "disruptionsAllowed": allowed}),
        )
        .await;
        assert_eq!(
            user.call("POST", &format!("{pod}/eviction"), eviction.clone()).await.is_ok(),
            allowed == 1
        );
    }
}

#[tokio::test(start_paused = true)]
async fn foreground_deletion_resolves_owner_reference_cycle() {
    let user = ClusterUserClient::new().await;
    let owned = |by: &Value| json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": by["name"], "uid": by["uid"], "blockOwnerDeletion": true}]);
    let first = user.call("POST", "configmaps", json!({"metadata": {"name": "a"}})).await.unwrap();
    let second = json!({"metadata": {"name": "b", "ownerReferences": owned(&first["metadata"])}});
    let second = user.call("POST", "configmaps", second).await.unwrap();
    user.patch("configmaps/a", json!({"metadata": {"ownerReferences": owned(&second["metadata"])}})).await;
    user.call("DELETE", "configmaps/a", json!({"propagationPolicy": "Foreground"})).await.unwrap();
    user.wait_for_count("configmaps", 1).await;
}
