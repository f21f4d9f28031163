//! Authorization features added in 1.36.

use kube_api::Level::{V1_35, V1_36};
use serde_json::{Value, json};

use super::{PODS, assert_rejected, object_with_spec, server};
use crate::authorization::{admin, caller, grant};

fn rule(verb: &str, group: &str, resource: &str, names: &[&str]) -> Value {
    json!({"verbs": [verb], "apiGroups": [group], "resources": [resource], "resourceNames": names})
}

#[tokio::test]
async fn constrained_impersonation_limits_users_and_verbs() {
    let rules = json!([
        rule("impersonate:user-info", "authentication.k8s.io", "users", &["eve"]),
        rule("impersonate:user-info", "authentication.k8s.io", "groups", &[]),
        rule("impersonate-on:user-info:list", "", "pods", &[]),
    ]);
    for (level, code) in [(V1_35, 403), (V1_36, 200)] {
        let server = server(level).await;
        grant(&server, "eve", json!([rule("list", "", "*", &[])])).await;
        grant(&server, "ann", rules.clone()).await;
        let ann = |headers: &[_]| caller(&server, "ann", &[]).with_headers(headers);
        let eve = ("impersonate-user", "eve");
        assert_eq!(ann(&[eve, ("impersonate-group", "people")]).get(PODS).await.code, code);
        assert_rejected(&ann(&[eve]).get("/api/v1/secrets").await, 403, "cannot impersonate");
        assert_rejected(
            &ann(&[eve, ("impersonate-group", "system:masters")]).get(PODS).await,
            403,
            "cannot impersonate",
        );
        assert_rejected(&ann(&[("impersonate-user", "bob")]).get(PODS).await, 403, "cannot impersonate");
    }
}

#[tokio::test]
async fn constrained_node_impersonation_adds_nodes_group() {
    let server = server(V1_36).await;
    let rules = json!([
        rule("impersonate:arbitrary-node", "authentication.k8s.io", "nodes", &["n"]),
        rule("impersonate-on:arbitrary-node:list", "", "services", &[]),
    ]);
    grant(&server, "ann", rules).await;
    for (node, code) in [("system:node:n", 200), ("system:node:m", 403)] {
        let ann = caller(&server, "ann", &[]).with_headers(&[("impersonate-user", node)]);
        assert_eq!(ann.get("/api/v1/services").await.code, code);
    }
}

#[tokio::test]
async fn dra_driver_may_update_only_own_device_status() {
    const GROUP: &str = "resource.k8s.io";
    let server = server(V1_36).await;
    let claims = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims";
    let spec =
        json!({"devices": {"requests": [{"name": "r", "exactly": {"deviceClassName": "c", "count": 2}}]}});
    admin(&server).send("POST", claims, object_with_spec("c", spec)).await.ok();
    let rules = [
        rule("patch", GROUP, "resourceclaims/status", &[]),
        rule("arbitrary-node:patch", GROUP, "resourceclaims/driver", &["a.example"]),
    ];
    grant(&server, "driver", json!(rules)).await;
    let driver = caller(&server, "driver", &[]);
    let status = format!("{claims}/c/status");
    let results = ["a.example", "b.example"]
        .map(|it| json!({"request": "r", "driver": it, "pool": "p", "device": "d"}));
    let allocation = json!({"status": {"allocation": {"devices": {"results": results}}}});
    assert_rejected(&driver.send("PATCH", &status, allocation.clone()).await, 422, "resourceclaims/binding");
    caller(&server, "system:kube-scheduler", &[]).send("PATCH", &status, allocation).await.ok();
    let device_status =
        |driver: &str| json!({"status": {"devices": [{"driver": driver, "pool": "p", "device": "d"}]}});
    assert_rejected(
        &driver.send("PATCH", &status, device_status("b.example")).await,
        422,
        r#"verb="[arbitrary-node:update]" permission: resourceclaims.resource.k8s.io "b.example" is forbidden"#,
    );
    driver.send("PATCH", &status, device_status("a.example")).await.ok();
}
