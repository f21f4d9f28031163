//! Gateways with addresses of their own.

use super::*;
use crate::gateways::object;

/// A Gateway on port 8080, and a route of it that answers everything with this status.
pub(crate) fn gateway((name, status): (&str, u16)) -> (Value, Value) {
    let listeners = json!([{"name": "l", "port": 8080, "protocol": "HTTP"}]);
    let filter = json!({"type": "RequestRedirect", "requestRedirect": {"statusCode": status}});
    let route = json!({"parentRefs": [{"name": name}], "rules": [{"filters": [filter]}]});
    (
        object("Gateway", name, json!({"gatewayClassName": "ours", "listeners": listeners})),
        object("HTTPRoute", name, route),
    )
}

pub(crate) async fn written(cluster: &Cluster, is_wanted: impl Fn(&Value) -> bool) -> Value {
    loop {
        let next = cluster.patched().await;
        if is_wanted(&next) {
            return next;
        }
    }
}

/// Waits for a Gateway's object, and lets the cluster have it, with a load balancer.
pub(crate) async fn stored(cluster: &Cluster, kind: &str, gateway: &str, ip: &str) -> Value {
    let name = format!("gateway-{gateway}-");
    let mut one =
        written(cluster, |one| one["kind"] == kind && one["metadata"]["name"].to_string().contains(&name))
            .await;
    one["metadata"]["namespace"] = json!("shop");
    one["metadata"]["uid"] = json!(name);
    one["metadata"]["resourceVersion"] = json!("2");
    one["status"] = json!({"loadBalancer": {"ingress": [{"ip": ip}]}});
    cluster.send(&format!("/{}s", kind.to_lowercase()), json!({"type": "ADDED", "object": one}));
    one
}

#[tokio::test]
async fn gateways_with_the_same_port_and_host_answer_each_for_itself() {
    let both = [("a", 301), ("b", 302)];
    let (gateways, routes): (Vec<_>, _) = both.map(gateway).into_iter().unzip();
    let config =
        Config { gateways: true, gateway_endpoint: Some([127, 0, 0, 1].into()), ..Config::default() };
    let class = object("GatewayClass", "ours", json!({"controllerName": config.controller}));
    let cluster = Cluster::new([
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
        assert_eq!(stored(&cluster, "Service", name, ip).await["spec"]["ports"][0]["port"], 8080);
        let slice = stored(&cluster, "EndpointSlice", name, ip).await;
        let socket = format!("127.0.0.1:{}", slice["ports"][0]["port"]).parse().unwrap();
        assert_eq!(ask(socket, "a.test", "/").await.0, status);
    }
    written(&cluster, |one| one["status"]["addresses"][0]["value"] == "192.0.2.6").await;
    cluster.send("/gateways", json!({"type": "DELETED", "object": gateways[1]}));
    let deleted = written(&cluster, |one| one["deleted"].is_string()).await;
    assert!(deleted.to_string().contains("/shop/services/gateway-b-"), "{deleted}");
}
