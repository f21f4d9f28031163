//! The settings that decide what the host firewall admits.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use kube_cluster_programs::scheduler;

use super::metrics::CONTROLLER_MANAGER_PORT;
use super::{MetricsSpec, ProxySpec};
use crate::config::{BuiltinComponent, MachineConfig};
use crate::host::local_node::LocalNode;
use crate::host::pod_network::PodNetworkSpec;

/// Whether a machine runs the control plane's components.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeKind {
    ControlPlane,
    Worker,
}

#[derive(Clone)]
pub(crate) struct FirewallSpec {
    pub(crate) network: PodNetworkSpec,
    /// The configurable ports on which this machine's components serve more than loopback.
    pub(crate) tcp_ports: BTreeSet<u16>,
    pub(crate) has_dns: bool,
    pub(crate) has_gateways: bool,
    /// kube-proxy's bit of the packet mark, unless its arguments are invalid.
    pub(crate) masquerade_bit: Option<u8>,
}

impl FirewallSpec {
    pub(crate) fn new(config: &MachineConfig, node: &LocalNode, kind: NodeKind) -> Self {
        let cluster = &config.settings();
        let proxy = ProxySpec::new(config, node);
        let is_control_plane = kind == NodeKind::ControlPlane;
        let has_ingress = cluster.has(BuiltinComponent::Ingress)
            && (is_control_plane || cluster.has(BuiltinComponent::IngressOnWorkers));

        let mut tcp_ports = BTreeSet::from([config.kubelet_port()]);
        if is_control_plane {
            tcp_ports.insert(config.control_plane.secure_port());
        }
        if has_ingress {
            tcp_ports.extend([cluster.ingress_http_port, cluster.ingress_https_port]);
        }
        for address in monitoring_addresses(config, &proxy, kind) {
            if !address.ip().is_loopback() {
                tcp_ports.insert(address.port());
            }
        }
        // Port 0 disables a listener.
        tcp_ports.remove(&0);

        Self {
            network: PodNetworkSpec::new(config, node),
            tcp_ports,
            has_dns: cluster.has(BuiltinComponent::Dns),
            has_gateways: has_ingress && cluster.gateway_api,
            masquerade_bit: proxy.rules_config().ok().map(|rules| rules.masquerade_bit),
        }
    }
}

/// Returns the addresses of the components' metrics and health checks.
fn monitoring_addresses(config: &MachineConfig, proxy: &ProxySpec, kind: NodeKind) -> Vec<SocketAddr> {
    let metrics = MetricsSpec::new(&config.roles);
    let mut addresses = vec![config.maintenance.metrics_address()];
    if let Some(dns) = metrics.dns {
        addresses.push(dns);
    }

    // Invalid arguments are reported when kube-proxy starts.
    if proxy.is_enabled
        && let Ok(healthz) = proxy.healthz_address()
    {
        addresses.extend([healthz, proxy.metrics_address]);
    }

    if kind == NodeKind::ControlPlane {
        addresses.push(SocketAddr::new(metrics.controller_manager, CONTROLLER_MANAGER_PORT));
        addresses.push(SocketAddr::new(metrics.scheduler, scheduler::PORT));
        if let Some(etcd) = metrics.etcd {
            addresses.push(etcd);
        }
    }
    addresses
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[track_caller]
    fn check(kind: NodeKind, change: fn(&mut MachineConfig), expected: &[u16]) {
        let config = MachineConfig::example(change);
        let spec = FirewallSpec::new(&config, &LocalNode::detect(&config), kind);
        assert_eq!(Vec::from_iter(spec.tcp_ports), expected);
    }

    #[test]
    fn firewall_admits_pods_only_to_ports_that_the_machine_serves() {
        check(NodeKind::ControlPlane, |_| {}, &[80, 443, 6443, 10250]);
        check(NodeKind::Worker, |config| config.cluster.disable.push(BuiltinComponent::Ingress), &[10250]);
        check(
            NodeKind::ControlPlane,
            |config| config.roles.metrics_bind_address = Some(Ipv4Addr::UNSPECIFIED.into()),
            &[80, 443, 2381, 6443, 9153, 10249, 10250, 10257, 10259],
        );
    }
}
