use http::{HeaderMap, Method};
use serde_json::{Value, json};

use super::{
    GatewayFixture, ListenerKey, RequestAttributes, SocketProtocol, backend_refs, gateway, http_listener,
    route,
};
use crate::backends::validation::TrustedCas;

/// A policy for the Service `s` whose name is also its hostname. `ca` is a kind and a name.
fn policy(name: &str, section: Option<&str>, ca: [&str; 2]) -> Value {
    json!({"kind": "BackendTLSPolicy", "metadata": {"name": name, "namespace": "shop"}, "spec": {
        "targetRefs": [{"group": "", "kind": "Service", "name": "s", "sectionName": section}],
        "validation": {"hostname": name, "caCertificateRefs": [{"group": "", "kind": ca[0], "name": ca[1]}]}}})
}

const VALID: [&str; 2] = ["ConfigMap", "valid"];

fn fixture(policies: impl IntoIterator<Item = Value>) -> GatewayFixture {
    let objects = [
        gateway(json!([http_listener("l", None)])),
        route("r", &[], json!([{"backendRefs": backend_refs("s")}])),
    ];
    let mut fixture = GatewayFixture::new(objects.into_iter().chain(policies));
    fixture.apply_statuses();
    assert_eq!(fixture.apply_statuses(), 0);
    fixture
}

/// Returns the server name for the route's backend, and whether any CA is trusted.
fn backend_tls(fixture: &GatewayFixture) -> Option<(String, bool)> {
    let request = RequestAttributes {
        host: "a",
        server_name: None,
        path: "/",
        query: "",
        method: &Method::GET,
        headers: &HeaderMap::new(),
    };
    let key = ListenerKey { gateway: None, port: 80, protocol: SocketProtocol::Http };
    let backend = fixture.plan().tables.find(&key, "shop", &request).unwrap().backend().unwrap().clone();
    Some((
        backend.tls.as_ref()?.host().unwrap().to_owned(),
        backend.validation.as_ref()?.trusted != TrustedCas::Bundles(Vec::new()),
    ))
}

#[test]
fn backend_tls_policy_for_port_precedes_policy_for_service() {
    let sections = [("a", None), ("b", Some("http")), ("c", Some("http")), ("d", Some("none"))];
    let fixture = fixture(sections.map(|(name, section)| policy(name, section, VALID)));
    assert_eq!(backend_tls(&fixture), Some(("b".to_owned(), true)));
    let accepted = sections.map(|(name, _)| fixture.conditions(name, "/ancestors/0/conditions").remove(0));
    assert_eq!(
        accepted,
        [
            "Accepted=True Accepted",
            "Accepted=True Accepted",
            "Accepted=False Conflicted",
            "Accepted=False TargetNotFound"
        ]
    );
}

#[test]
fn invalid_backend_tls_policy_trusts_nothing() {
    for (ca, reason) in
        [(["ConfigMap", "missing"], "InvalidCACertificateRef"), (["Secret", "valid"], "InvalidKind")]
    {
        let fixture = fixture([policy("a", None, ca)]);
        assert_eq!(backend_tls(&fixture), Some(("a".to_owned(), false)));
        let expected =
            ["Accepted=False NoValidCACertificate".to_owned(), format!("ResolvedRefs=False {reason}")];
        assert_eq!(fixture.conditions("a", "/ancestors/0/conditions"), expected);
    }
}

#[test]
fn backend_tls_policy_of_another_namespace_does_not_apply() {
    let mut foreign = policy("a", None, VALID);
    foreign["metadata"]["namespace"] = json!("other");
    assert_eq!(backend_tls(&fixture([foreign])), None);
}
