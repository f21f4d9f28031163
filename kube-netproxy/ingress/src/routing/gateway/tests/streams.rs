use serde_json::{Value, json};

use super::{GatewayDesiredState, GatewayFixture, Key, ListenerKey, SocketProtocol, gateway, route};
use crate::routing::gateway::StreamRoute;

fn listener(protocol: &str, hostname: Option<&str>, mode: Option<&str>) -> Value {
    let tls = mode.map(|mode| json!({"mode": mode, "certificateRefs": [{"name": "valid"}]}));
    json!({"name": format!("{protocol}{hostname:?}"), "port": 443, "protocol": protocol, "hostname": hostname, "tls": tls})
}

/// A route to the Service of the same name.
fn stream_route(kind: &str, name: &str, hostnames: &[&str]) -> Value {
    let port = if kind == "UDPRoute" { 53 } else { 80 };
    let mut object = route(name, hostnames, json!([{"backendRefs": [{"name": name, "port": port}]}]));
    object["kind"] = json!(kind);
    object
}

fn destination(plan: &GatewayDesiredState, protocol: SocketProtocol, server_name: &str) -> String {
    let key = ListenerKey { gateway: Some(Key::new("shop", "g")), port: 443, protocol };
    match plan.tables.find_stream(&key, server_name) {
        StreamRoute::Relay(rule) => {
            let backend = rule.pick_backend().map_or("nowhere", |backend| backend.name.as_str());
            format!("{backend}{}", if rule.terminates_tls { " terminated" } else { "" })
        }
        other => format!("{other:?}"),
    }
}

#[test]
fn server_name_selects_among_https_and_tls_listeners() {
    let listeners = json!([
        listener("TLS", Some("*.test"), Some("Passthrough")),
        listener("TLS", Some("t.test"), Some("Terminate")),
        listener("HTTPS", Some("h.test"), Some("Terminate"))
    ]);
    let routes = [
        stream_route("TLSRoute", "exact", &["a.test", "t.test", "h.test"]),
        stream_route("TLSRoute", "wide", &["*.w.test"]),
    ];
    let plan = GatewayFixture::new([gateway(listeners)].into_iter().chain(routes)).plan_with(true);
    for (server_name, expected) in [
        ("a.test", "shop/exact:80"),
        ("t.test", "shop/exact:80 terminated"),
        ("x.w.test", "shop/wide:80"),
        ("h.test", "Http"),
        ("b.test", "Refused"),
        ("", "Refused"),
    ] {
        assert_eq!(destination(&plan, SocketProtocol::Tls, server_name), expected, "{server_name}");
    }
}

#[test]
fn tcp_and_udp_share_port_and_oldest_route_wins() {
    let mut objects = vec![gateway(json!([listener("TCP", None, None), listener("UDP", None, None)]))];
    for (kind, name, year) in [("TCPRoute", "a", 2021), ("TCPRoute", "b", 2020), ("UDPRoute", "c", 2022)] {
        let mut object = stream_route(kind, name, &[]);
        object["metadata"]["creationTimestamp"] = json!(format!("{year}-01-01T00:00:00Z"));
        objects.push(object);
    }
    let plan = GatewayFixture::new(objects).plan_with(true);
    assert_eq!(
        [SocketProtocol::Tcp, SocketProtocol::Udp].map(|protocol| destination(&plan, protocol, "")),
        ["shop/b:80", "shop/c:53"]
    );
    let service = json!(plan.services[0].service_to_apply("ours", [192, 0, 2, 1].into()).unwrap());
    assert_eq!(service["spec"]["ports"][1], json!({"name": "port-443-udp", "port": 443, "protocol": "UDP"}));
}

#[test]
fn tcp_route_backend_needs_tcp_port_and_grant_for_its_kind() {
    for (granted, port, reason) in [
        ("TCPRoute", 80, "ResolvedRefs"),
        ("TCPRoute", 53, "BackendNotFound"),
        ("HTTPRoute", 80, "RefNotPermitted"),
    ] {
        let grant = json!({"kind": "ReferenceGrant", "metadata": {"name": "x", "namespace": "other"}, "spec": {
            "from": [{"group": "gateway.networking.k8s.io", "kind": granted, "namespace": "shop"}], "to": [{"kind": "Service"}]}});
        let mut object = stream_route("TCPRoute", "r", &[]);
        object["spec"]["rules"][0]["backendRefs"] =
            json!([{"name": "s", "namespace": "other", "port": port}]);
        let mut fixture = GatewayFixture::new([gateway(json!([listener("TCP", None, None)])), grant, object]);
        let plan = fixture.plan_with(true);
        fixture.apply_plan(&plan);
        assert!(fixture.conditions("r", "/parents/0/conditions")[1].ends_with(reason), "{reason}");
        assert_eq!(destination(&plan, SocketProtocol::Tcp, "") == "nowhere", reason != "ResolvedRefs");
    }
}

#[test]
fn tls_listener_never_uses_shared_socket() {
    let mut fixture = GatewayFixture::new([gateway(json!([listener("TLS", None, Some("Passthrough"))]))]);
    fixture.apply_statuses();
    assert_eq!(fixture.conditions("g", "/listeners/0/conditions")[0], "Accepted=False PortUnavailable");
}

#[test]
fn stream_route_to_socket_of_gateway_is_refused() {
    for (kind, listener_protocol, protocol) in
        [("TCPRoute", "TCP", SocketProtocol::Tcp), ("UDPRoute", "UDP", SocketProtocol::Udp)]
    {
        let objects =
            [gateway(json!([listener(listener_protocol, None, None)])), stream_route(kind, "loop", &[])];
        assert_eq!(destination(&GatewayFixture::new(objects).plan_with(true), protocol, ""), "nowhere");
    }
}
