use serde_json::{Value, json};

use super::*;

const HOST: &str = "192.0.2.10";

fn slice(address: &str, port: u16) -> Declaration {
    let slice = json!({"addressType": "IPv4", "endpoints": [{"addresses": [address]}], "ports": [{"port": port}, {}]});
    Declaration::of_slice(&serde_json::from_value(slice).unwrap())
}

fn pod(host_network: bool, phase: &str) -> Declaration {
    let container = |port: Value| json!([{"name": "c", "ports": [port]}]);
    let spec = json!({
        "hostNetwork": host_network,
        "initContainers": container(json!({"containerPort": 53, "protocol": "UDP"})),
        "containers": container(json!({"containerPort": 9100})),
    });
    Declaration::of_pod(&serde_json::from_value(json!({"spec": spec, "status": {"phase": phase}})).unwrap())
}

fn on_host() -> Declarations {
    let mut declarations = Declarations::default();
    declarations.set_host_addresses([HOST.parse().unwrap()].into());
    declarations
}

#[track_caller]
fn check(declarations: &mut Declarations, added: &[u16], removed: &[u16]) {
    let entries = |ports: &[u16]| ports.iter().map(|port| Entry::HostPort(Protocol::Tcp, *port)).collect();
    assert_eq!(
        declarations.take_changes(),
        EntryChanges { added: entries(added), removed: entries(removed) }
    );
}

#[test]
fn only_unfinished_host_network_pods_declare_ports() {
    let ports = [Entry::HostPort(Protocol::Udp, 53), Entry::HostPort(Protocol::Tcp, 9100)];
    assert_eq!(pod(true, "Running").entries, ports);
    assert_eq!(pod(false, "Running").entries, []);
    assert_eq!(pod(true, "Succeeded").entries, []);
}

#[test]
fn endpoints_declare_ports_only_on_the_host_that_has_their_address() {
    let mut declarations = on_host();
    declarations.set(Kind::EndpointSlice, Key::cluster("here"), slice(HOST, 5432));
    declarations.set(Kind::EndpointSlice, Key::cluster("there"), slice("192.0.2.11", 22));
    check(&mut declarations, &[5432], &[]);

    declarations.set_host_addresses(["192.0.2.11".parse().unwrap()].into());
    check(&mut declarations, &[22], &[5432]);
}

#[test]
fn declared_port_closes_with_its_last_declaration() {
    let mut declarations = on_host();
    declarations.set(Kind::EndpointSlice, Key::cluster("one"), slice(HOST, 5432));
    declarations.set(Kind::EndpointSlice, Key::cluster("two"), slice(HOST, 5432));
    check(&mut declarations, &[5432], &[]);

    declarations.set(Kind::EndpointSlice, Key::cluster("one"), Declaration::default());
    declarations.set(Kind::EndpointSlice, Key::cluster("two"), slice(HOST, 5432));
    declarations.retain(Kind::Pod, &BTreeSet::new());
    check(&mut declarations, &[], &[]);

    declarations.retain(Kind::EndpointSlice, &BTreeSet::new());
    check(&mut declarations, &[], &[5432]);
}

#[test]
fn declarations_that_cancel_out_change_nothing() {
    let mut declarations = on_host();
    declarations.set(Kind::EndpointSlice, Key::cluster("one"), slice(HOST, 1));
    check(&mut declarations, &[1], &[]);

    declarations.set(Kind::EndpointSlice, Key::cluster("one"), slice(HOST, 2));
    declarations.set(Kind::EndpointSlice, Key::cluster("one"), slice(HOST, 1));
    check(&mut declarations, &[], &[]);
}
