//! Detects conflicts between the host ports of pods.

use k8s_openapi::api::core::v1::Pod;

const WILDCARD_IP: &str = "0.0.0.0";

/// A container's `hostPort`, with its protocol and host IP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HostPort {
    protocol: String,
    port: i32,
    ip: String,
}

pub(super) fn host_ports(pod: &Pod) -> Vec<HostPort> {
    let spec = pod.spec.iter();
    let containers =
        spec.flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
    let ports = containers.flat_map(|container| container.ports.iter().flatten());
    let ports = ports.filter_map(|port| {
        let number = port.host_port.filter(|port| *port > 0)?;
        let address = port.host_ip.as_deref().filter(|address| !address.is_empty()).unwrap_or(WILDCARD_IP);
        let protocol = port.protocol.as_deref().unwrap_or("TCP").to_owned();
        Some(HostPort { protocol, port: number, ip: address.to_owned() })
    });
    ports.collect()
}

/// Returns whether any requested host port conflicts with one that is in use.
pub(crate) fn has_conflict(requested: &[HostPort], in_use: &[HostPort]) -> bool {
    let is_same = |one: &HostPort, other: &HostPort| {
        let is_wildcard = one.ip == WILDCARD_IP || other.ip == WILDCARD_IP;
        one.protocol == other.protocol && one.port == other.port && (is_wildcard || one.ip == other.ip)
    };
    requested.iter().any(|requested| in_use.iter().any(|in_use| is_same(requested, in_use)))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn host_ports_conflict_by_protocol_and_host_ip() {
        let pod = |port: Value| -> Pod {
            let container = json!({"name": "c", "image": "i", "ports": [port]});
            from_value(json!({"spec": {"containers": [container]}})).unwrap()
        };
        let port = |number: i32, protocol: &str, address: &str| {
            pod(json!({"containerPort": 1, "hostPort": number, "protocol": protocol, "hostIP": address}))
        };
        let others = [port(80, "TCP", "10.0.0.1"), port(53, "UDP", "")].map(|pod| host_ports(&pod)).concat();
        for (requested, expected) in [
            (port(80, "TCP", "10.0.0.1"), true),
            (port(80, "TCP", ""), true),
            (port(80, "TCP", "10.0.0.2"), false),
            (port(80, "UDP", "10.0.0.1"), false),
            (port(53, "UDP", "127.0.0.1"), true),
            (pod(json!({"containerPort": 80})), false),
        ] {
            assert_eq!(has_conflict(&host_ports(&requested), &others), expected, "{requested:?}");
        }
    }
}
