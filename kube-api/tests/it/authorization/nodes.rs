//! The Node authorizer and NodeRestriction admission.

use serde_json::{Value, json};

use super::{PODS, admin, caller, server};

#[tokio::test]
async fn security_node_can_access_only_objects_of_its_pods() {
    let server = server().await;
    let admin_caller = admin(&server);
    let core = |rest: &str| format!("/api/v1/namespaces/default/{rest}");
    admin_caller.send("POST", &core("serviceaccounts"), json!({"metadata": {"name": "default"}})).await.ok();
    for name in ["a", "b"] {
        admin_caller.send("POST", &core("secrets"), json!({"metadata": {"name": name}})).await.ok();
        admin_caller.send("POST", "/api/v1/nodes", json!({"metadata": {"name": name}})).await.ok();
        let volumes = json!([{"name": "s", "secret": {"secretName": name}}]);
        let spec = json!({"nodeName": name, "containers": [{"name": "c", "image": "i"}], "volumes": volumes});
        admin_caller.send("POST", PODS, json!({"metadata": {"name": name}, "spec": spec})).await.ok();
    }
    let node = caller(&server, "system:node:a", &["system:nodes"]);
    for (method, target, code) in [
        ("GET", core("secrets/a"), 200),
        ("GET", core("secrets?fieldSelector=metadata.name%3Da"), 200),
        ("GET", core("secrets/b"), 403),
        ("GET", core("secrets"), 403),
        ("PUT", core("secrets/a"), 403),
        ("GET", core("pods/a"), 200),
        ("GET", core("pods/b"), 403),
        ("GET", "/api/v1/pods?fieldSelector=spec.nodeName%3Da".to_owned(), 200),
        ("GET", "/api/v1/pods?fieldSelector=spec.nodeName%3Db".to_owned(), 403),
        ("GET", "/api/v1/pods".to_owned(), 403),
        ("GET", "/api/v1/nodes/a".to_owned(), 200),
        ("GET", "/api/v1/nodes/b".to_owned(), 403),
        ("DELETE", "/api/v1/nodes/a".to_owned(), 403),
        ("DELETE", core("pods/b"), 403),
        ("GET", "/api/v1/services".to_owned(), 200),
    ] {
        assert_eq!(node.send(method, &target, Value::Null).await.code, code, "{method} {target}");
    }
    let status = json!({"status": {"phase": "Running"}});
    assert_eq!(node.send("PATCH", &core("pods/a/status"), status.clone()).await.code, 200);
    let (code, _, message) = node.send("PATCH", &core("pods/b/status"), status).await.status();
    assert!(
        code == 403 && message.contains("can only update pod status for pods with spec.nodeName"),
        "{message}"
    );
    let taints = json!({"spec": {"taints": []}});
    let (code, _, message) = node.send("PATCH", "/api/v1/nodes/a", taints).await.status();
    assert!(code == 403 && message.contains("is not allowed to modify taints"), "{message}");
    let lease = json!({"metadata": {"name": "b"}});
    let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
    assert_eq!(node.send("POST", leases, lease).await.code, 403);
    assert_eq!(node.send("POST", leases, json!({"metadata": {"name": "a"}})).await.code, 201);
    let reason = node.get(&core("secrets/b")).await.status().2;
    assert!(
        reason.ends_with(
            "in the namespace \"default\": no relationship found between node 'a' and this object"
        ),
        "{reason}"
    );
}
