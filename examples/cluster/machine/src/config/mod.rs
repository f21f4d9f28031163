//! The configuration of one machine, as a typed value.

mod backends;
mod control_plane;
mod kinds;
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

use crate::join::Joined;
use crate::ranges::AddressRanges;
use crate::settings::{ClusterSettings, PublishedSettings, Statement};
use crate::{ha, node_name, ranges, settings};

pub use backends::Backends;
pub use control_plane::ControlPlaneConfig;
pub use kinds::{Runtime, Store};
pub use maintenance::{BackupTarget, MaintenanceConfig};
pub use node::NodeConfig;
pub use roles::RoleConfig;

/// Everything that one machine of a cluster is told. [`new`](Self::new) has the defaults of the program `cluster`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MachineConfig {
    /// The directory for all state: certificates, store, images, containers. An absolute path.
    pub data_dir: PathBuf,
    /// This machine's node.
    pub node: NodeConfig,
    /// Its store and API server. A machine that joins gets these from the cluster.
    pub control_plane: ControlPlaneConfig,
    /// Its labels and taints, and the arguments of its roles.
    pub roles: RoleConfig,
    /// The cluster's address ranges, which are kept from the first start on. A machine that joins gets them from the cluster.
    pub ranges: AddressRanges,
    /// The cluster-wide settings. The machine states those that differ from their defaults, and leaves the others as they are stored.
    pub cluster: ClusterSettings,
    /// The ranges and cluster-wide settings that it states although they have their defaults, by the names of their flags.
    pub explicit: BTreeSet<String>,
    /// Certificates and backups.
    pub maintenance: MaintenanceConfig,
    /// The caller's own parts.
    pub backends: Backends,
    /// What it stated, once `cluster` holds the settings in force.
    pub(crate) statement: Option<Statement>,
    /// What the cluster has told a machine that joined it.
    pub(crate) inherited: Option<PublishedSettings>,
}

impl MachineConfig {
    /// The defaults, with this data directory.
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        let data_dir = data_dir.into();
        Self {
            data_dir: std::path::absolute(&data_dir).unwrap_or(data_dir),
            node: NodeConfig::default(),
            control_plane: ControlPlaneConfig::default(),
            roles: RoleConfig::default(),
            ranges: AddressRanges::default(),
            cluster: ClusterSettings::default(),
            explicit: BTreeSet::new(),
            maintenance: MaintenanceConfig::default(),
            backends: Backends::default(),
            statement: None,
            inherited: None,
        }
    }

    /// As much of a machine's configuration as its data directory records, for commands that run beside it. The first machine
    /// records neither its node's options nor its runtime.
    ///
    /// # Errors
    /// If a file is damaged.
    pub fn stored(data_dir: &Path) -> Result<Self, Failure> {
        let mut machine = Self { maintenance: MaintenanceConfig::stored(data_dir)?, ..Self::new(data_dir) };
        machine = match Joined::read(data_dir)? {
            Some(joined) => joined.apply(machine),
            None => ranges::remembered(&machine)?.unwrap_or(machine),
        };
        if let Some(published) = settings::cached(data_dir)? {
            machine.cluster = published.settings();
        }
        node_name::recall(&mut machine);
        ha::with_membership(machine)
    }

    /// Checks what can be checked without the machine or the cluster.
    ///
    /// # Errors
    /// The first setting that is wrong.
    pub fn validate(&self) -> Result<(), Failure> {
        self.node.name.as_deref().map(crate::parse::node_name).transpose()?;
        self.roles.validate()?;
        self.backends.check(&self.control_plane)
    }

    /// The node's name. Until a start has settled it, the default is the host name.
    pub fn node_name(&self) -> String {
        self.node.name.clone().unwrap_or_else(host::host_name)
    }

    /// The runtime asked for, or the best that this user can have.
    pub fn runtime(&self) -> Runtime {
        self.node.runtime.clone().unwrap_or(if host::is_root() { Runtime::Embedded } else { Runtime::Fake })
    }

    /// Where the administrator's kubeconfig goes.
    pub fn kubeconfig(&self) -> PathBuf {
        self.control_plane.kubeconfig.clone().unwrap_or_else(|| self.data_dir.join("admin.kubeconfig"))
    }

    /// The directory of static pods.
    pub fn manifests(&self) -> PathBuf {
        self.data_dir.join("manifests")
    }

    /// The node's primary address.
    pub fn node_ip(&self) -> IpAddr {
        let ipv6 = || self.ranges.services.addr().is_ipv6().then(host::node_ipv6).flatten();
        self.node.ip.or_else(ipv6).unwrap_or_else(host::node_ip)
    }

    /// The node's addresses, the primary first. In a dual-stack cluster there are two, if the machine has them.
    pub fn node_ips(&self) -> Vec<IpAddr> {
        let found = || match self.ranges.second_services? {
            IpNet::V4(_) => Some(host::find_node_ip()).filter(|address| !address.is_loopback()),
            IpNet::V6(_) => host::find_node_ipv6(),
        };
        let primary = self.node_ip();
        let second =
            self.node.second_ip.or_else(found).filter(|second| second.is_ipv4() != primary.is_ipv4());
        [primary].into_iter().chain(second).collect()
    }

    /// The address at which other machines reach the API server.
    pub fn advertise_address(&self) -> IpAddr {
        self.control_plane.advertise_address.unwrap_or_else(|| self.node_ip())
    }

    /// The API server as other machines reach it.
    pub fn server(&self) -> String {
        format!("https://{}", SocketAddr::new(self.advertise_address(), self.control_plane.secure_port))
    }

    /// The API server as kubeconfigs name it: loopback by default, which stays valid when the machine's address changes.
    pub fn kubeconfigs_server(&self) -> String {
        let address = self.control_plane.advertise_address.unwrap_or(IpAddr::from([127, 0, 0, 1]));
        format!("https://{}", SocketAddr::new(address, self.control_plane.secure_port))
    }

    /// The pod CIDRs, the primary IP family's first.
    pub fn cluster_cidrs(&self) -> Vec<IpNet> {
        [self.ranges.pods].into_iter().chain(self.ranges.second_pods).collect()
    }

    /// The Service CIDRs, the primary IP family's first.
    pub fn service_cidrs(&self) -> Vec<IpNet> {
        [self.ranges.services].into_iter().chain(self.ranges.second_services).collect()
    }

    /// The CIDRs that the service proxy answers for.
    pub(crate) fn proxied_cidrs(&self) -> Vec<IpNet> {
        [self.service_cidrs(), vec![self.ranges.load_balancers]].concat()
    }

    pub(crate) fn has_ipv6(&self) -> bool {
        self.cluster_cidrs().iter().any(|range| range.addr().is_ipv6())
    }

    /// Whether pods can reach the node's IP through a Service of the primary family.
    pub(crate) fn node_ip_is_primary(&self) -> bool {
        self.node_ip().is_ipv4() == self.ranges.services.addr().is_ipv4()
    }

    pub(crate) fn kubelet_port(&self) -> u16 {
        self.node.kubelet_port.unwrap_or(NodeConfig::KUBELET_PORT)
    }

    pub(crate) fn cgroup_driver(&self) -> CgroupDriver {
        self.node.cgroup_driver.unwrap_or(CgroupDriver::Cgroupfs)
    }

    /// Only interfaces of the built-in network get firewall rules.
    pub(crate) fn manages_firewall(&self) -> bool {
        self.node.no_firewall_rules != Some(true) && self.has_built_in_network()
    }

    pub(crate) fn has_rbac(&self) -> bool {
        self.control_plane.authorization_modes.contains(&AuthorizationMode::Rbac)
    }

    /// Whether the objects are in an etcd cluster or the caller's store, which the machine neither serves nor backs up.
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
