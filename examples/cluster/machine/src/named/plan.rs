//! Derives names, addresses and machine configurations from a [`ClusterSpec`], and validates it.

#[cfg(test)]
mod tests;

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Component, Path};

use ipnet::{IpNet, Ipv4Net};
use kube_api_schema::names::{dns1123_label, label_key, label_value};
use kube_cluster_compose::Failure;

use super::layout::{NODE_DATA_DIR, NODE_PROGRAM};
use super::{ClusterSpec, Mount, NamedNode, NodeRole, NodeSpec, registry};
use crate::config::{ClusterCidrs, ComponentOptions, MachineConfig, Runtime};

/// The gateway in the nodes' network. The range is reserved for benchmarks (RFC 2544), so it hides no real host.
pub(super) const GATEWAY: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(198, 19, 0, 1), 24);
const MAX_NODES: usize = 99;
/// The longest name that leaves room for `-control-plane99` in a DNS label.
const MAX_NAME_LENGTH: usize = 47;

pub(super) fn check_name(name: &str) -> Result<(), Failure> {
    if dns1123_label(name).is_empty() && name.len() <= MAX_NAME_LENGTH {
        return Ok(());
    }
    Err(format!("{name:?} is not a DNS label of at most {MAX_NAME_LENGTH} lower-case letters, digits and inner hyphens").into())
}

/// Returns the nodes, control plane nodes first. The first one creates the cluster.
pub(super) fn nodes(name: &str, spec: &ClusterSpec, dir: &Path) -> Vec<NamedNode> {
    let named = [NodeRole::ControlPlane, NodeRole::Worker].into_iter().flat_map(|role| {
        let nodes = spec.nodes.iter().filter(move |node| node.role == role);
        nodes.zip(1..).map(move |(node, number)| match number {
            1 => (format!("{name}-{role}"), node.clone()),
            _ => (format!("{name}-{role}{number}"), node.clone()),
        })
    });

    let addressed = named.zip(GATEWAY.hosts().skip(1));
    addressed.map(|((name, spec), ip)| NamedNode { name, ip, spec, cluster_dir: dir.to_owned() }).collect()
}

impl ClusterSpec {
    /// Validates the settings that can be checked without access to the host.
    ///
    /// # Errors
    /// Returns an error for the first invalid setting.
    pub fn validate(&self) -> Result<(), Failure> {
        if !self.nodes.iter().any(|node| node.role == NodeRole::ControlPlane) || self.nodes.len() > MAX_NODES
        {
            return Err(
                format!("a cluster needs a control plane node, and has at most {MAX_NODES} nodes").into()
            );
        }

        self.check_ranges()?;
        self.registry.as_deref().map(registry::port).transpose()?;
        self.nodes.iter().try_for_each(check_node)?;
        nodes("any", self, Path::new("")).iter().try_for_each(|node| self.machine(node).validate())
    }

    pub(super) fn ranges(&self) -> ClusterCidrs {
        let default = ClusterCidrs::default();
        let pods = self.pod_cidr.unwrap_or(default.pods);
        let services = self.service_cidr.unwrap_or(default.services);
        ClusterCidrs { pods, services, ..default }
    }

    /// Returns the IP at which the host's clients reach the API server.
    pub(super) fn api_ip(&self) -> IpAddr {
        Some(self.api_address.ip()).filter(|ip| !ip.is_unspecified()).unwrap_or(Ipv4Addr::LOCALHOST.into())
    }

    pub(super) fn machine(&self, node: &NamedNode) -> MachineConfig {
        let mut config = MachineConfig::new(NODE_DATA_DIR);
        config.node.name = Some(node.name.clone());
        config.node.ip = Some(node.ip.into());
        config.node.runtime = Some(Runtime::Embedded);
        config.node.cni.cni = self.cni.then_some(true);
        config.roles = self.components_of(&node.spec);

        if node.role() == NodeRole::ControlPlane {
            config.maintenance.tls_san.clone_from(&self.tls_san);
            if self.api_ip() != Ipv4Addr::LOCALHOST {
                config.maintenance.tls_san.push(self.api_ip().to_string());
            }
        }

        if node.is_first() {
            config.ranges = self.ranges();
            config.control_plane.demo = self.demo;

            // The disk is the host's, so a node cannot free it, and a loaded image cannot be pulled again.
            config.cluster.eviction_hard.retain(|signal, _| signal.starts_with("memory"));
            config.cluster.image_gc_high_threshold = 100;

            config.cluster.disable.clone_from(&self.disable);
            if let Some(domain) = &self.cluster_domain {
                config.cluster.cluster_domain.clone_from(domain);
            }
        }
        config
    }

    fn components_of(&self, node: &NodeSpec) -> ComponentOptions {
        let shared = &self.components;
        let own = &node.components;
        let both = |list: fn(&ComponentOptions) -> &[String]| [list(shared), list(own)].concat();

        let worker = ComponentOptions {
            local_storage_path: own.local_storage_path.clone().or(shared.local_storage_path.clone()),
            node_label: both(|options| &options.node_label),
            node_taint: both(|options| &options.node_taint),
            node_external_ip: both(|options| &options.node_external_ip),
            kubelet_arg: both(|options| &options.kubelet_arg),
            kube_proxy_arg: both(|options| &options.kube_proxy_arg),
            ..ComponentOptions::default()
        };
        match node.role {
            NodeRole::Worker => worker,
            NodeRole::ControlPlane => ComponentOptions {
                emulated_version: own.emulated_version.clone().or(shared.emulated_version.clone()),
                store_quota: own.store_quota.or(shared.store_quota),
                kube_apiserver_arg: both(|options| &options.kube_apiserver_arg),
                kube_controller_manager_arg: both(|options| &options.kube_controller_manager_arg),
                kube_scheduler_arg: both(|options| &options.kube_scheduler_arg),
                ..worker
            },
        }
    }

    fn check_ranges(&self) -> Result<(), Failure> {
        let nodes = IpNet::from(GATEWAY.trunc());
        for range in self.pod_cidr.iter().chain(&self.service_cidr) {
            if range.addr().is_ipv6() {
                return Err(format!("{range}: a named cluster does not support IPv6").into());
            }
            if range.contains(&nodes) || nodes.contains(range) {
                return Err(format!("{range} overlaps the nodes' network {nodes}").into());
            }
        }
        Ok(())
    }
}

fn check_node(node: &NodeSpec) -> Result<(), Failure> {
    for (key, value) in &node.labels {
        if let Some(cause) = label_key(key).into_iter().chain(label_value(value)).next() {
            return Err(format!("the label {key}={value}: {cause}").into());
        }
    }

    if let Some(port) = node.ports.iter().find(|port| port.node_port == 0) {
        return Err(format!("{} cannot forward to port 0", port.host).into());
    }
    if node.role == NodeRole::Worker {
        node.components.check_worker()?;
    }
    node.mounts.iter().try_for_each(check_mount)
}

fn check_mount(Mount { host, node, .. }: &Mount) -> Result<(), Failure> {
    if !host.is_absolute()
        || !node.is_absolute()
        || node.components().any(|part| part == Component::ParentDir)
    {
        return Err(format!(
            "the mount {}:{} needs absolute paths without `..`",
            host.display(),
            node.display()
        )
        .into());
    }

    // The node deletes files in these places, or cannot run without them.
    let reserved = [
        NODE_DATA_DIR,
        NODE_PROGRAM,
        "/var/lib/kubelet",
        "/var/log/containers",
        "/var/log/pods",
        "/proc",
        "/run/cluster",
    ];
    match reserved.into_iter().find(|path| node.starts_with(path) || Path::new(path).starts_with(node)) {
        Some(path) => Err(format!("cannot mount on {}: the node uses {path}", node.display()).into()),
        None => Ok(()),
    }
}
