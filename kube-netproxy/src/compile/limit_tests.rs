use k8s_openapi::api::core::v1::Service;
use serde_json::{Value, json};

use super::service::count_entries;
use super::{Compiler, compile};
use crate::Config;

fn service(namespace: &str, name: &str, ports: u16, external_ips: u8) -> Value {
    let ports = Vec::from_iter((1..=ports).map(|port| json!({"port": port})));
    let external_ips = Vec::from_iter((1..=external_ips).map(|host| format!("192.0.2.{host}")));
    json!({"metadata": {"namespace": namespace, "name": name},
        "spec": {"clusterIP": "10.96.0.1", "ports": ports, "externalIPs": external_ips}})
}

fn typed(service: Value) -> Service {
    serde_json::from_value(service).unwrap()
}

#[test]
fn largest_services_of_a_namespace_lose_their_rules_until_there_is_room() {
    let mut compiler = Compiler::new(Config { namespace_entries: 100, ..Config::default() });
    let served = |compiler: &mut Compiler| {
        let ruleset = compiler.refresh();
        ["a/huge", "a/large", "a/small", "b/large"].map(|name| ruleset.service(name).is_some())
    };

    compiler.set_service(typed(service("a", "huge", 1000, 250)));
    compiler.set_service(typed(service("a", "large", 25, 0)));
    compiler.set_service(typed(service("b", "large", 25, 0)));
    assert_eq!(served(&mut compiler), [false, true, false, true]);

    compiler.set_service(typed(service("a", "small", 1, 0)));
    assert_eq!(served(&mut compiler), [false, false, true, true]);

    compiler.remove_service("a/small");
    assert_eq!(served(&mut compiler), [false, true, false, true]);
}

#[test]
fn service_entries_multiply_ports_addresses_endpoints_and_source_ranges() {
    let mut web = service("a", "web", 10, 2);
    web["spec"]["loadBalancerSourceRanges"] = json!(["198.51.100.0/24", "203.0.113.0/24"]);
    web["status"] = json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.9"}]}});
    let slice = json!({"addressType": "IPv4", "endpoints": vec![json!({"addresses": ["10.0.0.1"]}); 3]});
    let slice = serde_json::from_value(slice).unwrap();

    assert_eq!(count_entries(&typed(web), &[&slice], &Config::default()), 10 * (4 * (4 + 3) + 2 * 8));
}

#[test]
fn load_balancer_cannot_take_the_key_of_a_node_port() {
    let mut web = service("a", "web", 1, 0);
    web["status"] = json!({"loadBalancer": {"ingress": [{"ip": "0.0.0.0"}]}});

    let ruleset = compile([&typed(web)], [], &Config::default());
    let addresses = Vec::from_iter(ruleset.frontends().map(|(key, _)| key.destination.address().to_string()));
    assert_eq!(addresses, ["10.96.0.1"]);
}
