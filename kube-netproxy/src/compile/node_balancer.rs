//! Load balancers at the node's own addresses.

use std::collections::BTreeSet;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::{LoadBalancerIngress, Service};

use crate::Protocol;

/// Decides which Service ports this node serves at its own addresses.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct NodeBalancer {
    /// The node's addresses. Empty if it serves no load balancers.
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) host_ports: BTreeSet<(Protocol, u16)>,
}

impl NodeBalancer {
    /// Returns the node's addresses at which the Service's status lists the port.
    pub(super) fn addresses_for(&self, service: &Service, protocol: Protocol, port: i32) -> Vec<IpAddr> {
        if u16::try_from(port).is_ok_and(|port| self.host_ports.contains(&(protocol, port))) {
            return Vec::new();
        }

        let status =
            service.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
        status
            .into_iter()
            .flatten()
            .filter(|entry| entry.ip_mode.as_deref() == Some("Proxy") && lists_port(entry, protocol, port))
            .filter_map(|entry| entry.ip.as_ref()?.parse().ok())
            .filter(|ip| self.addresses.contains(ip))
            .collect()
    }
}

fn lists_port(entry: &LoadBalancerIngress, protocol: Protocol, port: i32) -> bool {
    let mut ports = entry.ports.iter().flatten();
    ports.any(|listed| listed.port == port && Protocol::parse(Some(&listed.protocol)) == Some(protocol))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn node_load_balancer_serves_only_granted_ports_that_the_host_does_not_use() {
        let node =
            NodeBalancer { addresses: vec![[192, 0, 2, 1].into()], host_ports: [(Protocol::Tcp, 22)].into() };

        for (ip, protocol, port, is_served) in [
            ("192.0.2.1", Protocol::Tcp, 53, true),
            ("192.0.2.1", Protocol::Udp, 53, false),
            ("192.0.2.1", Protocol::Tcp, 22, false),
            ("192.0.2.1", Protocol::Tcp, 54, false),
            ("192.0.2.2", Protocol::Tcp, 53, false),
        ] {
            let ports = [22, 53].map(|port| json!({"port": port, "protocol": "TCP"}));
            let entry = json!({"ip": ip, "ipMode": "Proxy", "ports": ports});
            let service =
                serde_json::from_value(json!({"status": {"loadBalancer": {"ingress": [entry]}}})).unwrap();
            assert_eq!(!node.addresses_for(&service, protocol, port).is_empty(), is_served, "{ip}:{port}");
        }
    }
}
