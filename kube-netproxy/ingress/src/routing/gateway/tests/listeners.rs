use std::sync::Arc;

use http::HeaderMap;
use serde_json::{Value, json};

use super::{
    GatewayFixture, Key, ListenerKey, Method, RequestAttributes, SocketProtocol, backend_refs, from_json,
    gateway, http_listener, route, routed_service,
};
use crate::routing::gateway::action::ActionKind;

#[test]
fn gateway_with_parameters_ref_is_not_accepted() {
    let mut object = gateway(json!([http_listener("l", None)]));
    object["spec"]["infrastructure"] =
        json!({"parametersRef": {"group": "a.test", "kind": "Size", "name": "large"}});
    let mut fixture =
        GatewayFixture::new([object, route("r", &[], json!([{"backendRefs": backend_refs("s")}]))]);
    fixture.apply_statuses();
    assert_eq!(
        fixture.conditions("g", "/conditions"),
        ["Accepted=False InvalidParameters", "Programmed=False Invalid"]
    );
    assert_eq!(routed_service(&fixture.plan(), Method::GET, "a/"), "-");
}

#[test]
fn listener_reports_invalid_tls_secret_while_serving_its_previous_certificate() {
    let tls = json!({"certificateRefs": [{"name": "emptied"}]});
    let listener = json!({"name": "l", "port": 443, "protocol": "HTTPS", "tls": tls});
    let mut fixture = GatewayFixture::new([gateway(json!([listener]))]);
    fixture.apply_statuses();

    assert_eq!(
        fixture.conditions("g", "/listeners/0/conditions")[2..],
        ["ResolvedRefs=False InvalidCertificateRef", "Programmed=True Programmed"]
    );
}

#[test]
fn attached_routes_count_ignores_duplicates_and_unsupported_protocols() {
    let mut twice = route("r", &[], json!([{"backendRefs": backend_refs("s")}]));
    twice["spec"]["parentRefs"] = json!([{"name": "g"}, {"name": "g", "namespace": "shop"}]);
    let mut fixture = GatewayFixture::new([
        gateway(json!([http_listener("l", None), {"name": "u", "port": 80, "protocol": "SCTP"}])),
        twice,
    ]);
    fixture.apply_statuses();
    let listeners = &fixture.0[1]["status"]["listeners"];
    assert_eq!([&listeners[0]["attachedRoutes"], &listeners[1]["attachedRoutes"]], [1, 0]);
    assert_eq!(listeners[1]["supportedKinds"], json!([]));
    assert_eq!(routed_service(&fixture.plan(), Method::GET, "a/"), "s");
}

#[test]
fn gateway_service_exposes_only_servable_ports() {
    let on = |port: u16, protocol: &str| json!({"name": format!("{protocol}{port}"), "port": port, "protocol": protocol});
    let mut object =
        gateway(json!([on(81, "HTTP"), on(82, "HTTP"), on(82, "HTTPS"), on(83, "SCTP"), on(84, "HTTPS")]));
    object["metadata"]["name"] = json!("a.b".repeat(80));
    object["metadata"]["uid"] = json!("01234567-89ab");
    let service = GatewayFixture::new([object.clone()]).plan_with(true).services.remove(0);
    assert_eq!(service.listeners.keys().map(|listener_key| listener_key.port).collect::<Vec<_>>(), [81, 84]);
    assert!(service.key.name.len() <= 63 && !service.key.name.contains('.'), "{}", service.key);
    object["spec"]["addresses"] = json!([{"value": "192.0.2.1"}]);
    assert!(GatewayFixture::new([object]).plan_with(true).services.is_empty(), "it asks for the shared one");
}

#[test]
fn request_for_another_listener_than_server_name_is_misdirected() {
    let https = |name: &str, hostname: &str| json!({"name": name, "port": 443, "protocol": "HTTPS", "hostname": hostname, "tls": {"certificateRefs": [{"name": "valid"}]}});
    let rules = json!([{"matches": [{"path": {"value": "/x"}}], "backendRefs": backend_refs("s")}]);
    let listeners = json!([https("exact", "a.test"), https("wide", "*.test")]);
    let plan = GatewayFixture::new([gateway(listeners), route("r", &[], rules)]).plan_with(true);
    for (server_name, host, path, shared_and_dedicated) in [
        (Some("a.test"), "a.test", "/x", [200, 200]),
        (Some("b.test"), "c.test", "/x", [200, 200]),
        (None, "a.test", "/x", [200, 200]),
        (Some("b.test"), "a.test", "/x", [421, 421]),
        (Some("a.test"), "b.test", "/other", [404, 421]),
        (Some("a.test"), "a.example", "/x", [404, 404]),
    ] {
        let request = RequestAttributes {
            host,
            server_name,
            path,
            query: "",
            method: &Method::GET,
            headers: &HeaderMap::new(),
        };
        let statuses = [None, Some(Key::new("shop", "g"))].map(|gateway| {
            let rule = plan.tables.find(
                &ListenerKey { gateway, port: 443, protocol: SocketProtocol::Tls },
                "shop",
                &request,
            );
            rule.map_or(404, |rule| if rule.action.kind == ActionKind::Misdirected { 421 } else { 200 })
        });
        assert_eq!(statuses, shared_and_dedicated, "{server_name:?} {host}{path}");
    }
}

#[test]
fn gateway_service_follows_infrastructure_labels() {
    let service = |labels: Value, current: Option<&Value>| {
        let mut object = gateway(json!([http_listener("l", None)]));
        object["spec"]["infrastructure"] = json!({"labels": labels});
        let mut service = GatewayFixture::new([object]).plan_with(true).services.remove(0);
        service.stored_service = current.map(|current| Arc::new(from_json(current)));
        service.service_to_apply("ours", [192, 0, 2, 1].into()).map(|applied| json!(applied))
    };
    let applied = service(json!({"a": "1"}), None).unwrap();
    assert_eq!(
        applied["metadata"]["labels"],
        json!({"a": "1", "gateway.networking.k8s.io/gateway-name": "g"})
    );
    let is_reapplied = [json!({"a": "1"}), json!({"a": "2"}), json!({})]
        .map(|labels| service(labels, Some(&applied)).is_some());
    assert_eq!(is_reapplied, [false, true, true]);
}

#[test]
fn supported_features_depend_on_dedicated_addresses() {
    for is_dedicated in [false, true] {
        let class = GatewayFixture::new([]).plan_with(is_dedicated).statuses.remove(0);
        let has = |name: &str| {
            class.status["supportedFeatures"].as_array().unwrap().contains(&json!({"name": name}))
        };
        assert_eq!([has("HTTPRouteCORS"), has("TCPRoute"), has("ListenerSet")], [true, is_dedicated, false]);
    }
}

#[test]
fn unsupported_features_are_refused_in_status() {
    let tls = json!({"certificateRefs": [{"name": "valid"}], "options": {"a.test/ciphers": "few"}});
    let mut object = gateway(
        json!([http_listener("l", None), {"name": "s", "port": 443, "protocol": "HTTPS", "tls": tls}]),
    );
    object["spec"]["tls"] = json!({"backend": {"clientCertificateRef": {"name": "valid"}}});
    object["spec"]["addresses"] = json!([{"type": "Hostname"}]);
    let set = json!({"kind": "ListenerSet", "metadata": {"name": "set", "namespace": "shop"}, "spec": {"parentRef": {"name": "g"}}});
    let mut child = route("child", &[], json!([{}]));
    child["spec"]["parentRefs"] = json!([{"kind": "ListenerSet", "name": "set"}]);
    let mut fixture =
        GatewayFixture::new([object, set, child, route("retry", &[], json!([{"retry": {"attempts": 2}}]))]);
    fixture.apply_statuses();
    for (name, pointer, expected) in [
        ("g", "/conditions", "Accepted=False UnsupportedAddress"),
        ("g", "/conditions", "ResolvedRefs=False InvalidClientCertificateRef"),
        ("g", "/listeners/1/conditions", "Accepted=False UnsupportedValue"),
        ("set", "/conditions", "Accepted=False NotAllowed"),
        ("child", "/parents/0/conditions", "Accepted=False UnsupportedValue"),
        ("retry", "/parents/0/conditions", "Accepted=False UnsupportedValue"),
    ] {
        assert!(fixture.conditions(name, pointer).contains(&expected.to_owned()), "{name}: {expected}");
    }
}
