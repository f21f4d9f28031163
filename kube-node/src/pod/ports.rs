//! Detects conflicts between the host ports of pods.

use k8s_openapi::api::core::v1::{ContainerPort, Pod};

use super::spec::regular_containers;

const WILDCARD_IP: &str = "0.0.0.0";

/// A container's `hostPort`, with its protocol and host IP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HostPort {
    protocol: String,
    port: i32,
    ip: String,
}

impl HostPort {
    /// Returns `None` for a port without a `hostPort`.
    fn of(port: &ContainerPort) -> Option<Self> {
        let number = port.host_port.filter(|number| *number > 0)?;
        let ip = port.host_ip.as_deref().filter(|ip| !ip.is_empty()).unwrap_or(WILDCARD_IP);
        let protocol = port.protocol.as_deref().unwrap_or("TCP");
        Some(Self { protocol: protocol.to_owned(), port: number, ip: ip.to_owned() })
    }

    fn conflicts_with(&self, other: &Self) -> bool {
        let ips_overlap = self.ip == other.ip || self.ip == WILDCARD_IP || other.ip == WILDCARD_IP;
        self.protocol == other.protocol && self.port == other.port && ips_overlap
    }
}

pub(super) fn host_ports(pod: &Pod) -> Vec<HostPort> {
    let ports = regular_containers(pod).flat_map(|container| container.ports.iter().flatten());
    ports.filter_map(HostPort::of).collect()
}

/// Returns whether any requested host port conflicts with one that is in use.
pub(crate) fn has_conflict(requested: &[HostPort], in_use: &[HostPort]) -> bool {
    requested.iter().any(|port| in_use.iter().any(|other| port.conflicts_with(other)))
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
