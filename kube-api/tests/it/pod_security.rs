//! Pod Security admission.

use serde_json::{Value, json};

use crate::raw::{AdminFixture, admin};

const NAMESPACE: &str = "/api/v1/namespaces/safe";

async fn server_with_namespace_labels(labels: Value) -> AdminFixture {
    let admin = admin().await;
    admin.post("/api/v1/namespaces", json!({"metadata": {"name": "safe", "labels": labels}})).await.ok();
    admin.post(&format!("{NAMESPACE}/serviceaccounts"), json!({"metadata": {"name": "default"}})).await.ok();
    admin
}

fn spec() -> Value {
    json!({"hostPID": true, "containers": [{"name": "c", "image": "i"}]})
}

#[tokio::test]
async fn pod_security_rejects_pods_and_warns_on_workloads() {
    let admin = server_with_namespace_labels(json!({"pod-security.kubernetes.io/enforce": "baseline"})).await;
    let pods = format!("{NAMESPACE}/pods");
    let refused = admin.post(&pods, json!({"metadata": {"name": "p"}, "spec": spec()})).await.status();
    let message =
        "pods \"p\" is forbidden: violates PodSecurity \"baseline:latest\": host namespaces (hostPID=true)";
    assert_eq!(refused, (403, "Forbidden".to_owned(), message.to_owned()));
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": spec()});
    let deployment = json!({"metadata": {"name": "d"}, "spec": {"selector": {"matchLabels": {"a": "b"}}, "template": template}});
    let created = admin.post("/apis/apps/v1/namespaces/safe/deployments", deployment).await;
    created.ok();
    assert_eq!(
        created.headers["warning"],
        "299 - \"would violate PodSecurity \\\"baseline:latest\\\": host namespaces (hostPID=true)\""
    );
}

#[tokio::test]
async fn pod_security_label_change_warns_about_existing_pods() {
    let admin = server_with_namespace_labels(json!({})).await;
    admin.post(&format!("{NAMESPACE}/pods"), json!({"metadata": {"name": "p"}, "spec": spec()})).await.ok();
    let label = |level: &str| json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": level}}});
    let (code, reason, _) = admin.patch(NAMESPACE, "merge-patch", label("strict")).await.status();
    assert_eq!((code, reason.as_str()), (422, "Invalid"));
    let warned = admin.patch(NAMESPACE, "merge-patch", label("baseline")).await;
    let warnings: Vec<_> = warned.headers.get_all("warning").iter().map(|w| w.to_str().unwrap()).collect();
    assert_eq!(warnings[1], "299 - \"p: host namespaces\"", "{warnings:?}");
    // An existing pod that violates the new Pod Security level remains, and its labels can still be updated.
    let patched = admin
        .patch(&format!("{NAMESPACE}/pods/p"), "merge-patch", json!({"metadata": {"labels": {"a": "b"}}}))
        .await;
    patched.ok();
}
