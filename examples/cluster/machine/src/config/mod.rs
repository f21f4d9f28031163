//! The typed configuration of one machine.

mod backend_kinds;
mod backends;
mod control_plane;
pub(crate) mod labels;
pub(crate) mod maintenance;
mod node;
mod roles;
#[cfg(test)]
mod tests;
pub(crate) mod text;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use ipnet::IpNet;
use kube_api::auth::AuthorizationMode;
use kube_cluster_compose::Failure;
use kube_cluster_programs::host;
use kube_node::adapter::cri::CgroupDriver;

use crate::health::HealthBoard;
use crate::join::JoinRecord;
use crate::ranges::ClusterCidrs;
use crate::settings::{ClusterSettings, DeclaredSettings, PublishedSettings};
use crate::{ha, node_name, ranges, settings};

pub use backend_kinds::{Runtime, RuntimeSelection, Store};
pub use backends::CustomBackends;
pub use control_plane::ControlPlaneConfig;
pub use maintenance::{BackupTarget, MaintenanceConfig};
pub use node::NodeConfig;
pub use roles::ComponentOptions;

/// The complete configuration of one machine in a cluster. [`new`](Self::new) returns the defaults of the
/// `cluster` binary.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MachineConfig {
    /// The absolute path of the directory for all state: certificates, store, images and containers.
    pub data_dir: PathBuf,
    /// The configuration of this machine's node.
    pub node: NodeConfig,
    /// The store and API server configuration. A joining machine gets it from the cluster.
    pub control_plane: ControlPlaneConfig,
    /// The node's labels and taints, and the extra arguments of each component.
    pub roles: ComponentOptions,
    /// The cluster's CIDRs, which are fixed at the first start. A joining machine gets them from the cluster.
    pub ranges: ClusterCidrs,
    /// The cluster-wide settings. The machine writes non-default values to the cluster, and uses the
    /// cluster's stored values for the rest.
    pub cluster: ClusterSettings,
    /// The flag names of the CIDRs and cluster-wide settings that count as explicitly set, even if they have
    /// their default values.
    pub explicit: BTreeSet<String>,
    /// Settings for certificates and backups.
    pub maintenance: MaintenanceConfig,
    /// Custom backends and customizations.
    pub backends: CustomBackends,
    /// The cluster-wide settings that this machine sets explicitly. They are kept here because startup
    /// overwrites `cluster` with the effective settings.
    pub(crate) statement: Option<DeclaredSettings>,
    /// The settings that a joined machine received from the cluster.
    pub(crate) inherited: Option<PublishedSettings>,
    /// The board to which the parts that run with this configuration report their faults.
    pub(crate) health: HealthBoard,
}

impl MachineConfig {
    /// Returns the default configuration for `data_dir`.
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        let data_dir = data_dir.into();
        Self {
            data_dir: std::path::absolute(&data_dir).unwrap_or(data_dir),
            node: NodeConfig::default(),
            control_plane: ControlPlaneConfig::default(),
            roles: ComponentOptions::default(),
            ranges: ClusterCidrs::default(),
            cluster: ClusterSettings::default(),
            explicit: BTreeSet::new(),
            maintenance: MaintenanceConfig::default(),
            backends: CustomBackends::default(),
            statement: None,
            inherited: None,
            health: HealthBoard::default(),
        }
    }

    /// Loads the part of a machine's configuration that its data directory records, for admin commands. The
    /// machine that created the cluster does not record its node options.
    ///
    /// # Errors
    /// Returns an error if a file in the data directory is corrupt.
    pub fn stored(data_dir: &Path) -> Result<Self, Failure> {
        let mut machine = Self { maintenance: MaintenanceConfig::stored(data_dir)?, ..Self::new(data_dir) };
        machine = match JoinRecord::read(data_dir)? {
            Some(joined) => joined.apply(machine),
            None => ranges::load_saved(&machine)?.unwrap_or(machine),
        };
        if let Some(published) = settings::cached(data_dir)? {
            machine.cluster = published.settings();
        }
        node_name::load_into(&mut machine);

        let mut machine = ha::with_membership(machine)?;
        crate::data_dir::runtime::load_into(&mut machine);
        Ok(machine)
    }

    /// Validates the settings that can be checked without access to the host or the cluster.
    ///
    /// # Errors
    /// Returns an error for the first invalid setting.
    pub fn validate(&self) -> Result<(), Failure> {
        self.node.name.as_deref().map(crate::parse::node_name).transpose()?;
        crate::parse::cluster_domain(&self.cluster.cluster_domain)
            .map_err(|cause| format!("--cluster-domain: {cause}"))?;
        self.roles.validate()?;
        self.backends.check(&self.control_plane)
    }

    /// Returns the node name. Until startup has resolved the name, the default is the host name.
    pub fn node_name(&self) -> String {
        self.node.name.clone().unwrap_or_else(host::host_name)
    }

    /// Returns the requested container runtime, or the default for the current user: embedded for root,
    /// otherwise fake.
    pub fn runtime(&self) -> Runtime {
        self.node.runtime.clone().unwrap_or(if host::is_root() { Runtime::Embedded } else { Runtime::Fake })
    }

    /// Returns the path of the admin kubeconfig.
    pub fn kubeconfig(&self) -> PathBuf {
        self.control_plane.kubeconfig.clone().unwrap_or_else(|| self.data_dir.join("admin.kubeconfig"))
    }

    /// Returns the static pod manifest directory.
    pub fn manifests(&self) -> PathBuf {
        self.data_dir.join("manifests")
    }

    /// Returns the node's primary IP address.
    pub fn node_ip(&self) -> IpAddr {
        let ipv6 = || self.ranges.services.addr().is_ipv6().then(host::node_ipv6).flatten();
        self.node.ip.or_else(ipv6).unwrap_or_else(host::node_ip)
    }

    /// Returns the node's IP addresses, primary first. A dual-stack node has two, if the machine has an
    /// address of each family.
    pub fn node_ips(&self) -> Vec<IpAddr> {
        let detect = || match self.ranges.second_services? {
            IpNet::V4(_) => Some(host::find_node_ip()).filter(|address| !address.is_loopback()),
            IpNet::V6(_) => host::find_node_ipv6(),
        };
        let primary = self.node_ip();
        let second =
            self.node.second_ip.or_else(detect).filter(|second| second.is_ipv4() != primary.is_ipv4());
        [primary].into_iter().chain(second).collect()
    }

    /// Returns the IP address at which other machines reach the API server.
    pub fn advertise_address(&self) -> IpAddr {
        self.control_plane.advertise_address.unwrap_or_else(|| self.node_ip())
    }

    /// Returns the API server URL for other machines.
    pub fn server(&self) -> String {
        format!("https://{}", SocketAddr::new(self.advertise_address(), self.control_plane.secure_port))
    }

    /// Returns the API server URL for generated kubeconfigs. The default is loopback, which stays valid when
    /// the machine's address changes.
    pub fn kubeconfigs_server(&self) -> String {
        let address = self.control_plane.advertise_address.unwrap_or(IpAddr::from([127, 0, 0, 1]));
        format!("https://{}", SocketAddr::new(address, self.control_plane.secure_port))
    }

    /// Returns the pod CIDRs, primary IP family first.
    pub fn cluster_cidrs(&self) -> Vec<IpNet> {
        [self.ranges.pods].into_iter().chain(self.ranges.second_pods).collect()
    }

    /// Returns the Service CIDRs, primary IP family first.
    pub fn service_cidrs(&self) -> Vec<IpNet> {
        [self.ranges.services].into_iter().chain(self.ranges.second_services).collect()
    }

    /// Returns the CIDRs that kube-proxy handles: the Service CIDRs and the LoadBalancer CIDR.
    pub(crate) fn proxied_cidrs(&self) -> Vec<IpNet> {
        [self.service_cidrs(), vec![self.ranges.load_balancers]].concat()
    }

    pub(crate) fn has_ipv6(&self) -> bool {
        self.cluster_cidrs().iter().any(|range| range.addr().is_ipv6())
    }

    /// Returns whether the node IP is in the primary IP family, so that pods can reach it through a Service
    /// of that family.
    pub(crate) fn node_ip_is_primary(&self) -> bool {
        self.node_ip().is_ipv4() == self.ranges.services.addr().is_ipv4()
    }

    pub(crate) fn kubelet_port(&self) -> u16 {
        self.node.kubelet_port.unwrap_or(NodeConfig::KUBELET_PORT)
    }

    pub(crate) fn cgroup_driver(&self) -> CgroupDriver {
        self.node.cgroup_driver.unwrap_or(CgroupDriver::Cgroupfs)
    }

    /// Returns whether the machine adds host firewall rules. Only the interfaces of the built-in pod network
    /// get rules.
    pub(crate) fn manages_firewall(&self) -> bool {
        self.node.no_firewall_rules != Some(true) && self.has_built_in_network()
    }

    pub(crate) fn has_rbac(&self) -> bool {
        self.control_plane.authorization_modes.contains(&AuthorizationMode::Rbac)
    }

    /// Returns whether the store is an external etcd or a custom backend, which the machine neither serves
    /// nor backs up.
    pub(crate) fn has_external_store(&self) -> bool {
        matches!(self.control_plane.store, Store::Etcd(_)) || self.backends.has_store()
    }

    pub(crate) fn has_store_on_disk(&self) -> bool {
        !self.has_external_store() && self.control_plane.store != Store::Memory
    }

    #[cfg(test)]
    pub(crate) fn example(change: impl FnOnce(&mut Self)) -> Self {
        let mut machine = Self::new("/data");
        change(&mut machine);
        machine
    }
}
