//! Tests of Gateways with dedicated addresses.

use super::*;
use crate::gateways::object;

/// Builds a Gateway on port 8080, and an HTTPRoute that redirects every request with the given status code.
pub(crate) fn gateway_with_redirect((name, status): (&str, u16)) -> (Value, Value) {
    let listeners = json!([{"name": "l", "port": 8080, "protocol": "HTTP"}]);
    let filter = json!({"type": "RequestRedirect", "requestRedirect": {"statusCode": status}});
    let route = json!({"parentRefs": [{"name": name}], "rules": [{"filters": [filter]}]});
    (
        object("Gateway", name, json!({"gatewayClassName": "ours", "listeners": listeners})),
        object("HTTPRoute", name, route),
    )
}

pub(crate) async fn wait_for_write(cluster: &FakeApiServer, predicate: impl Fn(&Value) -> bool) -> Value {
    loop {
        let next = cluster.next_write().await;
        if predicate(&next) {
            return next;
        }
    }
}

/// Waits for the proxy to apply a Gateway's Service or EndpointSlice, then sends it back as a watch event
/// with a load balancer IP.
pub(crate) async fn store_applied(cluster: &FakeApiServer, kind: &str, gateway: &str, ip: &str) -> Value {
    let name = format!("gateway-{gateway}-");
    let mut applied = wait_for_write(cluster, |applied| {
        applied["kind"] == kind && applied["metadata"]["name"].to_string().contains(&name)
    })
    .await;
    applied["metadata"]["namespace"] = json!("shop");
    applied["metadata"]["uid"] = json!(name);
    applied["metadata"]["resourceVersion"] = json!("2");
    applied["status"] = json!({"loadBalancer": {"ingress": [{"ip": ip}]}});
    cluster.send(&format!("/{}s", kind.to_lowercase()), json!({"type": "ADDED", "object": applied}));
    applied
}

#[tokio::test]
async fn gateways_with_same_port_and_host_get_separate_addresses() {
    let both = [("a", 301), ("b", 302)];
    let (gateways, routes): (Vec<_>, _) = both.map(gateway_with_redirect).into_iter().unzip();
    let config =
        Config { gateways: true, gateway_endpoint: Some([127, 0, 0, 1].into()), ..Config::default() };
    let class = object("GatewayClass", "ours", json!({"controllerName": config.controller}));
    let cluster = FakeApiServer::new([
        ("/gatewayclasses", vec![class]),
        ("/gateways", gateways.clone()),
        ("/httproutes", routes),
        ("/services", vec![]),
        ("/endpointslices", vec![]),
    ]);
    tokio::spawn(IngressProxy::new(cluster.client(), config).unwrap().run(
        None,
        None,
        CancellationToken::new(),
    ));
    for ((name, status), ip) in both.into_iter().zip(["192.0.2.5", "192.0.2.6"]) {
        assert_eq!(store_applied(&cluster, "Service", name, ip).await["spec"]["ports"][0]["port"], 8080);
        let slice = store_applied(&cluster, "EndpointSlice", name, ip).await;
        let socket = format!("127.0.0.1:{}", slice["ports"][0]["port"]).parse().unwrap();
        assert_eq!(http_get(socket, "a.test", "/").await.0, status);
    }
    wait_for_write(&cluster, |applied| applied["status"]["addresses"][0]["value"] == "192.0.2.6").await;
    cluster.send("/gateways", json!({"type": "DELETED", "object": gateways[1]}));
    let deleted = wait_for_write(&cluster, |applied| applied["deleted"].is_string()).await;
    assert!(deleted.to_string().contains("/shop/services/gateway-b-"), "{deleted}");
}

/// Starts a proxy that has four ports, with a Gateway `a` that asks for all of them.
fn start_with_four_listeners(ip: [u8; 4]) -> FakeApiServer {
    let listeners =
        [1, 2, 3, 4].map(|port| json!({"name": format!("p{port}"), "port": port, "protocol": "TCP"}));
    let config = Config {
        gateways: true,
        announce: true,
        gateway_endpoint: Some(ip.into()),
        gateway_ports: Some(21396..=21399),
        ..Config::default()
    };
    let cluster = FakeApiServer::new([
        (
            "/gatewayclasses",
            vec![object("GatewayClass", "ours", json!({"controllerName": config.controller}))],
        ),
        (
            "/gateways",
            vec![object("Gateway", "a", json!({"gatewayClassName": "ours", "listeners": listeners}))],
        ),
        ("/services", vec![]),
        ("/endpointslices", vec![]),
    ]);
    let proxy = IngressProxy::new(cluster.client(), config).unwrap();
    tokio::spawn(proxy.run(None, None, CancellationToken::new()));
    cluster
}

#[tokio::test]
async fn gateway_has_sockets_only_while_its_load_balancer_service_is_admitted() {
    let cluster = start_with_four_listeners([127, 0, 0, 11]);
    let lists_sockets = |applied: &Value| applied["metadata"]["name"] == "cluster-ingress";
    let mut service = store_applied(&cluster, "Service", "a", "192.0.2.5").await;
    assert_eq!(wait_for_write(&cluster, lists_sockets).await["ports"], json!([]));
    wait_for_write(&cluster, |applied| lists_sockets(applied) && applied["ports"] != json!([])).await;

    service["spec"]["type"] = json!("ClusterIP");
    service["metadata"]["resourceVersion"] = json!("3");
    cluster.send("/services", json!({"type": "MODIFIED", "object": service}));
    wait_for_write(&cluster, |applied| lists_sockets(applied) && applied["ports"] == json!([])).await;
}

#[tokio::test]
async fn gateways_of_one_namespace_get_half_of_the_ports() {
    let cluster = start_with_four_listeners([127, 0, 0, 12]);
    store_applied(&cluster, "Service", "a", "192.0.2.5").await;
    let slice = store_applied(&cluster, "EndpointSlice", "a", "192.0.2.5").await;
    assert_eq!(slice["ports"].as_array().unwrap().len(), 2);
    wait_for_write(&cluster, |applied| applied["status"]["conditions"][1]["reason"] == "NoResources").await;
}
