//! Derives names, addresses and machine configurations from a [`ClusterSpec`], and validates it.

#[cfg(test)]
mod tests;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

use ipnet::{IpNet, Ipv4Net};
use kube_api_values::names::{dns1123_subdomain, label_key, label_value};
use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::{Error, ErrorKind};

use super::layout::NODE_DATA_DIR;
use super::settings::merged;
use super::spec::NodeIdentity;
use super::{ClusterSpec, NamedNode, NodeRole, NodeSpec, mounts, registry};
use crate::config::{MachineConfig, MaintenanceConfig, ResolvedCidrs, RuntimeChoice};

/// The gateway in the nodes' network. The range is reserved for benchmarks (RFC 2544), so it hides no real host.
pub(super) const GATEWAY: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(198, 19, 0, 1), 24);
/// The names under which nodes and pods reach the host.
pub(super) const HOST_NAMES: [&str; 2] = ["host.cluster.internal", "host.docker.internal"];
const MAX_NODES: usize = 99;
/// The longest name that leaves room for `-control-plane99` in a DNS label.
const MAX_NAME_LENGTH: usize = 47;
/// The threshold of disk usage, in percent, that turns the kubelet's image garbage collection off.
const IMAGE_GC_OFF: u8 = 100;

/// An invalid name or spec of a cluster.
#[derive(Debug, thiserror::Error)]
enum SpecError {
    #[error(
        "{name:?} is not a DNS label, or several with dots, of at most {} lower-case letters, digits and inner hyphens",
        MAX_NAME_LENGTH
    )]
    Name { name: String },
    #[error("a cluster needs a control plane node, and has at most {} nodes", MAX_NODES)]
    NodeCount,
    #[error("the cluster has no node")]
    NoNode,
    #[error("no address is free")]
    NoFreeAddress,
    #[error("a worker has no settings for backups and the API server's certificate")]
    MaintenanceOnWorker,
    #[error("--private-registry would replace --registry and the mirrors: list them in that file")]
    RegistryConflict,
    #[error("{flag} is {value}, and cannot change")]
    Immutable { flag: String, value: String },
    #[error("{range}: a named cluster does not support IPv6")]
    Ipv6Range { range: IpNet },
    #[error("{range} overlaps the nodes' network {nodes}")]
    OverlapsNodes { range: IpNet, nodes: IpNet },
    #[error("the label {key}={value}: {cause}")]
    Label { key: String, value: String, cause: String },
    #[error("{host} cannot forward to port 0")]
    ZeroNodePort { host: SocketAddr },
}

pub(super) fn check_name(name: &str) -> Result<(), Failure> {
    if dns1123_subdomain(name).is_empty() && name.len() <= MAX_NAME_LENGTH {
        return Ok(());
    }
    Err(SpecError::Name { name: name.to_owned() }.into())
}

/// Returns the addresses of nodes, in the order in which they are given out. The network's first is the gateway's.
pub(super) fn node_addresses() -> impl Iterator<Item = Ipv4Addr> {
    GATEWAY.hosts().skip(1)
}

/// Returns the nodes, control plane nodes first. The first one creates the cluster.
pub(super) fn nodes(name: &str, spec: &ClusterSpec, dir: &Path) -> Vec<NamedNode> {
    let mut addresses = node_addresses();
    let mut nodes = Vec::new();

    for role in [NodeRole::ControlPlane, NodeRole::Worker] {
        for (node, number) in spec.nodes.iter().filter(|node| node.role == role).zip(1..) {
            let Some(ip) = addresses.next() else { return nodes };
            let identity = node.identity.unwrap_or(NodeIdentity { number, ip });
            let suffix = if identity.number == 1 { String::new() } else { identity.number.to_string() };

            nodes.push(NamedNode {
                name: format!("{name}-{role}{suffix}"),
                ip: identity.ip,
                spec: NodeSpec { identity: Some(identity), ..node.clone() },
                cluster_dir: dir.to_owned(),
            });
        }
    }
    nodes
}

impl ClusterSpec {
    /// Validates the settings that can be checked without access to the host.
    ///
    /// # Errors
    /// Returns an error for the first invalid setting.
    pub fn validate(&self) -> Result<(), Error> {
        self.check().map_err(|cause| Error::new(ErrorKind::InvalidConfig, cause))
    }

    pub(super) fn check(&self) -> Result<(), Failure> {
        if !self.nodes.iter().any(|node| node.role == NodeRole::ControlPlane) || self.nodes.len() > MAX_NODES
        {
            return Err(SpecError::NodeCount.into());
        }

        check_ranges(&self.first_machine()?.cidrs())?;
        if let Some(name) = &self.registry {
            registry::port(name)?;
        }

        for node in &self.nodes {
            check_node(node)?;
        }
        for node in self.unnamed_nodes() {
            self.check_machine(&node)?;
        }
        Ok(())
    }

    /// Records each node's name and address, so that they no longer depend on the other nodes.
    pub(super) fn pin_nodes(&mut self) {
        self.nodes = self.unnamed_nodes().into_iter().map(|node| node.spec).collect();
    }

    /// Appends a node with the next number of its role, and with the first free address.
    pub(super) fn add_node(&mut self, node: NodeSpec) -> Result<Ipv4Addr, Failure> {
        self.pin_nodes();
        let peers = self.nodes.iter().filter(|other| other.role == node.role);
        let number = peers.filter_map(|other| other.identity).map(|it| it.number + 1).max().unwrap_or(1);

        let taken: Vec<_> = self.nodes.iter().filter_map(|other| other.identity).map(|it| it.ip).collect();
        let ip = node_addresses().find(|ip| !taken.contains(ip)).ok_or(SpecError::NoFreeAddress)?;

        self.nodes.push(NodeSpec { identity: Some(NodeIdentity { number, ip }), ..node });
        Ok(ip)
    }

    /// Returns the IP at which the host's clients reach the API server.
    pub(super) fn api_ip(&self) -> IpAddr {
        let ip = self.api_address.ip();
        if ip.is_unspecified() { Ipv4Addr::LOCALHOST.into() } else { ip }
    }

    /// Returns the API server's port on the host, or 0 for a free one.
    pub(super) fn api_port(&self) -> u16 {
        self.settings.api_port().unwrap_or(self.api_address.port())
    }

    /// Returns the configuration that has the cluster's ranges and its cluster-wide settings.
    pub(super) fn first_machine(&self) -> Result<MachineConfig, Failure> {
        self.machine(self.unnamed_nodes().first().ok_or(SpecError::NoNode)?)
    }

    /// Returns a node's configuration. Each layer overrides those before it: the fields of the spec, the cluster's
    /// settings, the node's arguments, and the node's settings.
    pub(super) fn machine(&self, node: &NamedNode) -> Result<MachineConfig, Failure> {
        let mut config = self.base_machine(node);
        self.settings.part_for(node).apply(&mut config)?;
        config.roles = merged(&config.roles, &node.spec.components)?;
        node.spec.settings.apply(&mut config)?;

        config.node.name = Some(node.name.clone());
        if self.honors_volume_mount && config.roles.local_storage_path.is_none() {
            config.roles.local_storage_path = mounts::volumes_dir(node);
        }
        Ok(config)
    }

    /// Translates the fields of the spec, with the defaults of a named cluster's nodes.
    fn base_machine(&self, node: &NamedNode) -> MachineConfig {
        let mut config = MachineConfig::new(NODE_DATA_DIR);
        config.node.ips = vec![node.ip.into()];
        config.node.runtime = Some(RuntimeChoice::Embedded);
        config.node.cni.cni = self.cni.then_some(true);
        config.roles = self.components.clone();
        config.serves_rancher_classes = self.standard_storage_class;

        if node.role() == NodeRole::Worker {
            config.roles = config.roles.for_worker();
            return config;
        }

        config.maintenance.tls_san.clone_from(&self.tls_san);
        if self.api_ip() != Ipv4Addr::LOCALHOST {
            config.maintenance.tls_san.push(self.api_ip().to_string());
        }

        if node.is_first() {
            config.ranges.pods = self.pod_cidr.into_iter().collect();
            config.ranges.services = self.service_cidr.into_iter().collect();
            config.ranges.load_balancers = self.load_balancer_cidr;
            config.control_plane.demo = self.demo;

            // The disk is the host's, so a node cannot free it, and a loaded image cannot be pulled again.
            let mut thresholds = config.settings().eviction_hard;
            thresholds.retain(|signal, _| signal.starts_with("memory"));
            config.cluster.eviction_hard = Some(thresholds);
            config.cluster.image_gc_high_threshold = Some(IMAGE_GC_OFF);

            config.cluster.disable.clone_from(&self.disable);
            config.cluster.cluster_domain.clone_from(&self.cluster_domain);
        }
        config
    }

    /// Refuses to change what a cluster fixes at its first start.
    pub(super) fn check_change_from(&self, before: &Self) -> Result<(), Failure> {
        let old = before.first_machine()?;
        let new = self.first_machine()?;

        check_unchanged("service-cidr", &old.cidrs().services, &new.cidrs().services)?;
        check_unchanged("cluster-cidr", &old.cidrs().pods, &new.cidrs().pods)?;
        check_unchanged("cluster-domain", &old.settings().cluster_domain, &new.settings().cluster_domain)
    }

    fn check_machine(&self, node: &NamedNode) -> Result<(), Failure> {
        let config = self.machine(node)?;
        if node.role() == NodeRole::Worker {
            config.roles.check_worker()?;
            if config.maintenance != MaintenanceConfig::default() {
                return Err(SpecError::MaintenanceOnWorker.into());
            }
        }

        let has_registries = self.registry.is_some() || !self.mirrors.is_empty();
        if has_registries && config.node.images.private_registry.is_some() {
            return Err(SpecError::RegistryConflict.into());
        }
        Ok(config.validate()?)
    }

    /// Returns the nodes for a use in which the cluster's name and directory do not matter. A spec has neither.
    fn unnamed_nodes(&self) -> Vec<NamedNode> {
        nodes("any", self, Path::new(""))
    }
}

fn check_unchanged<T: PartialEq + std::fmt::Display>(flag: &str, old: &T, new: &T) -> Result<(), Failure> {
    if old != new {
        return Err(SpecError::Immutable { flag: flag.to_owned(), value: old.to_string() }.into());
    }
    Ok(())
}

fn check_ranges(ranges: &ResolvedCidrs) -> Result<(), SpecError> {
    let nodes = IpNet::from(GATEWAY.trunc());
    for range in ranges.primary().into_values() {
        if range.addr().is_ipv6() {
            return Err(SpecError::Ipv6Range { range });
        }
        if range.contains(&nodes) || nodes.contains(&range) {
            return Err(SpecError::OverlapsNodes { range, nodes });
        }
    }
    Ok(())
}

fn check_node(node: &NodeSpec) -> Result<(), Failure> {
    for (key, value) in &node.labels {
        if let Some(cause) = label_key(key).into_iter().chain(label_value(value)).next() {
            return Err(SpecError::Label { key: key.clone(), value: value.clone(), cause }.into());
        }
    }

    if let Some(port) = node.ports.iter().find(|port| port.node_port == 0) {
        return Err(SpecError::ZeroNodePort { host: port.host }.into());
    }
    node.settings.check_for_one_node()?;

    for mount in &node.mounts {
        mounts::check(mount)?;
    }
    Ok(())
}
