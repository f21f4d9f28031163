//! Tests of what the bundled CRDs accept and refuse.

use http::Request;
use serde_json::{Value, json};

use super::GatewayFixture;

/// Creates each spec in a dry run. It must be accepted if its text is empty, and otherwise be refused with that text.
async fn check(version: &str, kind: &str, cases: Vec<(Value, &str)>) {
    let fixture = GatewayFixture::start().await;
    let api_version = format!("gateway.networking.k8s.io/{version}");
    let path = format!(
        "/apis/{api_version}/namespaces/default/{}s?dryRun=All&fieldValidation=Strict",
        kind.to_lowercase()
    );
    for (spec, expected) in cases {
        let object =
            json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": "x"}, "spec": spec});
        let request = Request::post(&path).header("content-type", "application/json");
        let result =
            fixture.admin.request::<Value>(request.body(object.to_string().into_bytes()).unwrap()).await;
        let refusal = result.err().map(|error| error.to_string()).unwrap_or_default();
        assert!(refusal.contains(expected) && refusal.is_empty() == expected.is_empty(), "{spec}: {refusal}");
    }
}

#[tokio::test]
async fn gateway_crd_validates_listeners_and_infrastructure() {
    let listener = |name: &str, protocol: &str| json!({"name": name, "port": 1, "protocol": protocol});
    let gateway = |listeners: Value, key: &str| json!({"gatewayClassName": "c", "listeners": listeners, "infrastructure": {"labels": {key: "1"}}});
    let cases = vec![
        (gateway(json!([listener("a", "TCP"), listener("b", "UDP")]), "a.test/b"), ""),
        (gateway(json!([listener("a", "TCP")]), "a/b/c"), "valid label keys"),
        (gateway(json!([listener("a", "TCP"), listener("b", "TCP")]), "a"), "listeners must differ"),
        (gateway(json!([listener("a", "TLS")]), "a"), "tls is required"),
    ];
    check("v1beta1", "Gateway", cases).await;
}

#[tokio::test]
async fn http_route_crd_validates_rules_and_parents() {
    let rule = |rule: Value| json!({"rules": [rule]});
    let cases = vec![
        (rule(json!({"filters": [{"type": "CORS", "cors": {"allowOrigins": ["https://*.test"]}}]})), ""),
        (rule(json!({"filters": [{"type": "CORS"}]})), "cors is required"),
        (rule(json!({"matches": [{"path": {"value": "/a/../b"}}]})), "dot segment"),
        (rule(json!({"backendRefs": [{"name": "s"}]})), "needs a port"),
        (json!({"parentRefs": [{"name": "g", "sectionName": "a"}, {"name": "g", "sectionName": "b"}]}), ""),
        (json!({"parentRefs": [{"name": "g", "sectionName": "a"}, {"name": "g"}]}), "different sectionName"),
    ];
    check("v1", "HTTPRoute", cases).await;
}
