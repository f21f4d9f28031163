use serde_json::json;

use super::{GatewayFixture, Method, backend_refs, gateway, http_listener, route, routed_service};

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
fn attached_routes_count_ignores_duplicates_and_unsupported_protocols() {
    let mut twice = route("r", &[], json!([{"backendRefs": backend_refs("s")}]));
    twice["spec"]["parentRefs"] = json!([{"name": "g"}, {"name": "g", "namespace": "shop"}]);
    let mut fixture = GatewayFixture::new([
        gateway(json!([http_listener("l", None), {"name": "u", "port": 80, "protocol": "UDP"}])),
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
        gateway(json!([on(81, "HTTP"), on(82, "HTTP"), on(82, "HTTPS"), on(83, "TCP"), on(84, "HTTPS")]));
    object["metadata"]["name"] = json!("a.b".repeat(80));
    object["metadata"]["uid"] = json!("01234567-89ab");
    let service = GatewayFixture::new([object.clone()]).plan_with(true).services.remove(0);
    assert_eq!(service.listeners.keys().map(|listener_key| listener_key.port).collect::<Vec<_>>(), [81, 84]);
    assert!(service.key.name.len() <= 63 && !service.key.name.contains('.'), "{}", service.key);
    object["spec"]["addresses"] = json!([{"value": "192.0.2.1"}]);
    assert!(GatewayFixture::new([object]).plan_with(true).services.is_empty(), "it asks for the shared one");
}
