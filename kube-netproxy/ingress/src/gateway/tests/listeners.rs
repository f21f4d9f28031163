use serde_json::json;

use super::{Method, World, ask, gateway, plain, route, to};

#[test]
fn a_gateway_with_parameters_is_not_served() {
    let mut one = gateway(json!([plain("l", None)]));
    one["spec"]["infrastructure"] =
        json!({"parametersRef": {"group": "a.test", "kind": "Size", "name": "large"}});
    let mut world = World::new([one, route("r", &[], json!([{"backendRefs": to("s")}]))]);
    world.settle();
    assert_eq!(
        world.said("g", "/conditions"),
        ["Accepted=False InvalidParameters", "Programmed=False Invalid"]
    );
    assert_eq!(ask(&world.plan(), Method::GET, "a/"), "-");
}

#[test]
fn listeners_count_each_route_once_and_those_of_other_protocols_none() {
    let mut twice = route("r", &[], json!([{"backendRefs": to("s")}]));
    twice["spec"]["parentRefs"] = json!([{"name": "g"}, {"name": "g", "namespace": "shop"}]);
    let mut world =
        World::new([gateway(json!([plain("l", None), {"name": "u", "port": 80, "protocol": "UDP"}])), twice]);
    world.settle();
    let listeners = &world.0[1]["status"]["listeners"];
    assert_eq!([&listeners[0]["attachedRoutes"], &listeners[1]["attachedRoutes"]], [1, 0]);
    assert_eq!(listeners[1]["supportedKinds"], json!([]));
    assert_eq!(ask(&world.plan(), Method::GET, "a/"), "s");
}

#[test]
fn an_address_of_its_own_has_the_ports_that_can_be_served() {
    let on = |port: u16, protocol: &str| json!({"name": format!("{protocol}{port}"), "port": port, "protocol": protocol});
    let mut one =
        gateway(json!([on(81, "HTTP"), on(82, "HTTP"), on(82, "HTTPS"), on(83, "TCP"), on(84, "HTTPS")]));
    one["metadata"]["name"] = json!("a.b".repeat(80));
    one["metadata"]["uid"] = json!("01234567-89ab");
    let front = World::new([one.clone()]).plan_with(true).fronts.remove(0);
    assert_eq!(front.doors.keys().map(|door| door.port).collect::<Vec<_>>(), [81, 84]);
    assert!(front.key.name.len() <= 63 && !front.key.name.contains('.'), "{}", front.key);
    one["spec"]["addresses"] = json!([{"value": "192.0.2.1"}]);
    assert!(World::new([one]).plan_with(true).fronts.is_empty(), "it asks for the shared one");
}
