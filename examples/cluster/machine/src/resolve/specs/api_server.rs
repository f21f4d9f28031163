//! The API server's address and names.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use ipnet::{IpNet, Ipv4Subnets, Ipv6Subnets};

use crate::config::MachineConfig;
use crate::host::local_node::LocalNode;

/// The address at which other machines reach this API server.
#[derive(Clone, Copy)]
pub(crate) struct ApiEndpoint {
    pub(crate) address: SocketAddr,
}

impl ApiEndpoint {
    pub(crate) fn new(config: &MachineConfig, node: &LocalNode) -> Self {
        let ip = config.control_plane.fixed_address().unwrap_or(node.ip);
        Self { address: SocketAddr::new(ip, config.control_plane.secure_port()) }
    }

    pub(crate) fn url(&self) -> String {
        format!("https://{}", self.address)
    }
}

/// The names and addresses in a control plane node's certificates and kubeconfigs.
#[derive(Clone)]
pub(crate) struct CertificatesSpec {
    pub(crate) node: LocalNode,
    pub(crate) advertise_address: IpAddr,
    pub(crate) virtual_ip: Option<IpAddr>,
    /// The fully qualified name of the `kubernetes` Service.
    pub(crate) service_name: String,
    pub(crate) extra_names: Vec<String>,
    pub(crate) extra_ips: Vec<IpAddr>,
    pub(crate) admin_kubeconfig: PathBuf,
    pub(crate) kubeconfigs_server: String,
}

impl CertificatesSpec {
    pub(crate) fn new(config: &MachineConfig, node: &LocalNode) -> Self {
        let (extra_names, extra_ips) = config.maintenance.sans();
        Self {
            node: node.clone(),
            advertise_address: ApiEndpoint::new(config, node).address.ip(),
            virtual_ip: config.settings().virtual_ip,
            service_name: config.settings().api_server_name(),
            extra_names: extra_names.into_iter().map(str::to_owned).collect(),
            extra_ips,
            admin_kubeconfig: config.kubeconfig(),
            kubeconfigs_server: config.kubeconfigs_server(),
        }
    }

    /// Builds the spec for a command that starts nothing.
    pub(crate) fn detect(config: &MachineConfig) -> Self {
        Self::new(config, &LocalNode::detect(config))
    }
}

/// Returns the DNS names and CIDRs that a kubelet's serving certificate must not claim.
pub(super) fn reserved_names(machine: &MachineConfig) -> Vec<String> {
    let (names, ips) = machine.maintenance.sans();
    let ips = ips.into_iter().chain(machine.settings().virtual_ip).map(IpNet::from);
    let balancers: Vec<IpNet> = match machine.settings().load_balancer_range {
        Some((IpAddr::V4(first), IpAddr::V4(last))) => {
            Ipv4Subnets::new(first, last, 0).map(IpNet::V4).collect()
        }
        Some((IpAddr::V6(first), IpAddr::V6(last))) => {
            Ipv6Subnets::new(first, last, 0).map(IpNet::V6).collect()
        }
        _ => vec![machine.cidrs().load_balancers],
    };

    let ranges = ips.chain(machine.service_cidrs()).chain(balancers).map(|range| range.to_string());
    names.into_iter().map(str::to_owned).chain(ranges).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kubelet_serving_csr_approval_excludes_api_server_sans_and_service_cidrs() {
        let machine = MachineConfig::example(|machine| {
            machine.maintenance.tls_san = vec!["api.example.test".into(), "192.0.2.101".into()];
            machine.cluster.virtual_ip = Some([192, 0, 2, 100].into());
            machine.cluster.load_balancer_range = Some(([192, 0, 2, 200].into(), [192, 0, 2, 202].into()));
        });
        let expected = [
            "api.example.test",
            "192.0.2.101/32",
            "192.0.2.100/32",
            "10.96.0.0/12",
            "192.0.2.200/31",
            "192.0.2.202/32",
        ];
        assert_eq!(reserved_names(&machine), expected);
    }
}
