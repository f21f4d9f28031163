//! Tests tenant isolation on a shared ingress proxy: a namespace cannot take over another's hosts or reach
//! its pods, and Events report the refusal.

use std::time::Duration;

use http::{Request, StatusCode};
use serde_json::{Value, json};

use super::{GROUP, GatewayFixture, host};

const NGINX: &str = "nginx.ingress.kubernetes.io";

impl GatewayFixture {
    /// Creates an Ingress for `a.test/` that redirects to `http://<namespace>.test/`.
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

    async fn wait_for_status(&self, expected: StatusCode) {
        let poll = async {
            while self.send_http(Request::get("/")).await.status() != expected {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), poll).await.unwrap_or_else(|_| panic!("no {expected}"));
    }

    /// Waits until Events with `reason` exist for exactly the given involved object kinds.
    async fn wait_for_events(&self, namespace: &str, reason: &str, kinds: &[&str]) {
        let involved_kinds = |events: &Value| {
            let events = events["items"].as_array().unwrap().iter().filter(|event| event["reason"] == reason);
            let mut kinds: Vec<_> =
                events.map(|event| event["involvedObject"]["kind"].as_str().unwrap().to_owned()).collect();
            kinds.sort();
            kinds.dedup();
            kinds
        };
        self.wait_for(&format!("/api/v1/namespaces/{namespace}/events"), involved_kinds, kinds).await;
    }
}

#[tokio::test]
async fn gateway_and_ingress_cannot_claim_host_of_other_namespace() {
    let fixture = GatewayFixture::start().await;
    fixture.create_namespace("team").await;
    fixture.create_ingress("default", json!({})).await;
    fixture.create_ingress("team", json!({format!("{NGINX}/whitelist-source-range"): "none"})).await;
    let listener = json!({"name": "http", "port": fixture.http.port(), "protocol": "HTTP"});
    let redirect = json!({"type": "RequestRedirect", "requestRedirect": {"hostname": "team.test"}});
    for (plural, spec) in [
        ("gateways", json!({"gatewayClassName": "cluster", "listeners": [listener]})),
        ("httproutes", json!({"parentRefs": [{"name": "g"}], "rules": [{"filters": [redirect]}]})),
    ] {
        fixture
            .create(
                &format!("{GROUP}/namespaces/team/{plural}"),
                json!({"metadata": {"name": "g"}, "spec": spec}),
            )
            .await;
    }
    fixture.wait_for_events("team", "HostConflict", &["Gateway", "HTTPRoute", "Ingress"]).await;
    assert_eq!(fixture.send_http(Request::get("/")).await.headers()["location"], "http://default.test/");
}

#[tokio::test]
async fn ingress_auth_url_respects_network_policy() {
    if !test_support::require(!host::node_ip().is_loopback(), "needs an address other than loopback") {
        return;
    }
    let fixture = GatewayFixture::start().await;
    fixture.start_backend("auth").await;
    let managed = json!({"metadata": {"labels": {"endpointslice.kubernetes.io/managed-by": "endpointslice-controller.k8s.io"}}});
    for (path, patch) in [
        ("/api/v1/namespaces/default/services/auth", json!({"spec": {"selector": {"app": "auth"}}})),
        ("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/auth", managed),
    ] {
        fixture
            .write(Request::patch(path).header("content-type", "application/merge-patch+json"), &patch)
            .await;
    }
    fixture.create_namespace("team").await;
    fixture.create_ingress("team", json!({format!("{NGINX}/auth-url"): "http://auth.default.svc/"})).await;
    fixture.wait_for_status(StatusCode::FOUND).await;

    let policy =
        json!({"metadata": {"name": "deny-all"}, "spec": {"podSelector": {}, "policyTypes": ["Ingress"]}});
    fixture.create("/apis/networking.k8s.io/v1/namespaces/default/networkpolicies", policy).await;
    fixture.wait_for_status(StatusCode::INTERNAL_SERVER_ERROR).await;
    fixture.wait_for_events("team", "DestinationRefused", &["Ingress"]).await;
}
