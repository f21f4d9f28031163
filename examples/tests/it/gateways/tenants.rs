//! Two namespaces on one proxy: neither gets at the other's hosts or pods, and events say so.

use std::time::Duration;

use http::{Request, StatusCode};
use serde_json::{Value, json};

use super::{GROUP, Running, machine};

const NGINX: &str = "nginx.ingress.kubernetes.io";

impl Running {
    /// An Ingress for `a.test/` that redirects to its namespace's name.
    async fn create_ingress(&self, namespace: &str, mut annotations: Value) {
        annotations[format!("{NGINX}/temporal-redirect")] = format!("http://{namespace}.test/").into();
        let backend = json!({"service": {"name": "none", "port": {"number": 80}}});
        let rule = json!({"host": "a.test", "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}});
        let ingress =
            json!({"metadata": {"name": "web", "annotations": annotations}, "spec": {"rules": [rule]}});
        self.create(&format!("/apis/networking.k8s.io/v1/namespaces/{namespace}/ingresses"), ingress).await;
    }

    async fn create_namespace(&self, name: &str) {
        self.create("/api/v1/namespaces", json!({"metadata": {"name": name}})).await;
    }

    async fn until_status(&self, expected: StatusCode) {
        let answered = async {
            while self.ask(Request::get("/")).await.status() != expected {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), answered)
            .await
            .unwrap_or_else(|_| panic!("no {expected}"));
    }

    /// Waits until exactly these kinds have an event with this reason.
    async fn until_events(&self, namespace: &str, reason: &str, kinds: &[&str]) {
        let about = |events: &Value| {
            let events = events["items"].as_array().unwrap().iter().filter(|event| event["reason"] == reason);
            let mut kinds: Vec<_> =
                events.map(|event| event["involvedObject"]["kind"].as_str().unwrap().to_owned()).collect();
            kinds.sort();
            kinds.dedup();
            kinds
        };
        self.until(&format!("/api/v1/namespaces/{namespace}/events"), about, kinds).await;
    }
}

#[tokio::test]
async fn gateway_and_ingress_of_another_namespace_leave_a_host_alone() {
    let running = Running::start().await;
    running.create_namespace("team").await;
    running.create_ingress("default", json!({})).await;
    running.create_ingress("team", json!({format!("{NGINX}/whitelist-source-range"): "none"})).await;
    let listener = json!({"name": "http", "port": running.http.port(), "protocol": "HTTP"});
    let redirect = json!({"type": "RequestRedirect", "requestRedirect": {"hostname": "team.test"}});
    for (plural, spec) in [
        ("gateways", json!({"gatewayClassName": "cluster", "listeners": [listener]})),
        ("httproutes", json!({"parentRefs": [{"name": "g"}], "rules": [{"filters": [redirect]}]})),
    ] {
        running
            .create(
                &format!("{GROUP}/namespaces/team/{plural}"),
                json!({"metadata": {"name": "g"}, "spec": spec}),
            )
            .await;
    }
    running.until_events("team", "HostConflict", &["Gateway", "HTTPRoute", "Ingress"]).await;
    assert_eq!(running.ask(Request::get("/")).await.headers()["location"], "http://default.test/");
}

#[tokio::test]
async fn auth_url_does_not_reach_a_service_that_a_network_policy_isolates() {
    if !test_support::require(!machine::node_ip().is_loopback(), "needs an address other than loopback") {
        return;
    }
    let running = Running::start().await;
    running.serve("auth").await;
    let managed = json!({"metadata": {"labels": {"endpointslice.kubernetes.io/managed-by": "endpointslice-controller.k8s.io"}}});
    for (path, patch) in [
        ("/api/v1/namespaces/default/services/auth", json!({"spec": {"selector": {"app": "auth"}}})),
        ("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/auth", managed),
    ] {
        running
            .write(Request::patch(path).header("content-type", "application/merge-patch+json"), &patch)
            .await;
    }
    running.create_namespace("team").await;
    running.create_ingress("team", json!({format!("{NGINX}/auth-url"): "http://auth.default.svc/"})).await;
    running.until_status(StatusCode::FOUND).await;

    let policy =
        json!({"metadata": {"name": "deny-all"}, "spec": {"podSelector": {}, "policyTypes": ["Ingress"]}});
    running.create("/apis/networking.k8s.io/v1/namespaces/default/networkpolicies", policy).await;
    running.until_status(StatusCode::INTERNAL_SERVER_ERROR).await;
    running.until_events("team", "DestinationRefused", &["Ingress"]).await;
}
