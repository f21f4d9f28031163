//! The typed configuration of one machine.

mod backend_kinds;
pub(crate) mod backends;
mod certificate_key;
pub(crate) mod cidrs;
mod control_plane;
pub(crate) mod domain;
mod join_request;
pub(crate) mod kubelet;
pub(crate) mod labels;
pub(crate) mod local_storage;
pub(crate) mod maintenance;
pub(crate) mod nat;
mod node;
pub(crate) mod node_name;
mod resolved_settings;
mod roles;
pub(crate) mod settings;
pub(crate) mod store_quota;
pub(crate) mod store_spec;
#[cfg(test)]
mod tests;
mod text;
pub(crate) mod validation;

use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;
use kube_api::auth::AuthorizationMode;
use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::{Error, ErrorKind, ResultExt};
use kube_node::adapter::cri::CgroupDriver;

pub(crate) use backend_kinds::RuntimeKind;
pub use backend_kinds::{RuntimeChoice, StoreChoice};
pub use backends::CustomBackends;
pub use certificate_key::CertificateKey;
pub use cidrs::ClusterCidrs;
pub(crate) use cidrs::ResolvedCidrs;
pub use control_plane::ControlPlaneConfig;
pub use join_request::JoinRequest;
pub use maintenance::{BackupTarget, MaintenanceConfig};
pub use node::NodeConfig;
pub(crate) use resolved_settings::ResolvedSettings;
pub use roles::ComponentOptions;
pub use settings::{BuiltinComponent, ClusterSettings};

/// The complete configuration of one machine in a cluster. [`new`](Self::new) returns the defaults of the
/// `cluster` binary.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MachineConfig {
    /// The absolute path of the directory for all state: certificates, store, images and containers.
    pub data_dir: PathBuf,
    /// The configuration of this machine's node.
    pub node: NodeConfig,
    /// The store and API server configuration. A joining machine gets it from the cluster, but may reach an
    /// external etcd with its own `store` and `etcd` settings.
    pub control_plane: ControlPlaneConfig,
    /// The node's labels and taints, and the extra arguments of each component.
    pub roles: ComponentOptions,
    /// The cluster's CIDRs, which are fixed at the first start. A joining machine gets them from the cluster.
    pub ranges: ClusterCidrs,
    /// The cluster-wide settings. The machine writes those that are set to the cluster, and uses the
    /// cluster's stored values for the rest.
    pub cluster: ClusterSettings,
    /// Whether the cluster-wide, certificate and backup settings that this configuration omits keep the values that
    /// the machine gave them before, instead of being reset. An empty `config.yaml` sets it. Default: `false`.
    pub keeps_settings: bool,
    /// Settings for certificates and backups.
    pub maintenance: MaintenanceConfig,
    /// The longest grace period that [`clean`](crate::clean) gives a pod. Zero kills pods at once. Default: 2 min.
    pub max_grace_period: Duration,
    /// Custom backends and customizations.
    pub backends: CustomBackends,
    /// Whether the built-in provisioner stands in for Rancher's, as in a cluster that is configured like kind's.
    pub(crate) serves_rancher_classes: bool,
}

impl MachineConfig {
    pub(crate) const DEFAULT_MAX_GRACE_PERIOD: Duration = Duration::from_secs(120);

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
            keeps_settings: false,
            maintenance: MaintenanceConfig::default(),
            max_grace_period: Self::DEFAULT_MAX_GRACE_PERIOD,
            backends: CustomBackends::default(),
            serves_rancher_classes: false,
        }
    }

    /// Validates the settings that can be checked without access to the host or the cluster.
    ///
    /// # Errors
    /// Returns an error for the first invalid setting.
    ///
    /// ```
    /// use kube_cluster_machine::{ErrorKind, MachineConfig};
    ///
    /// let mut config = MachineConfig::new("/var/lib/platform");
    /// config.cluster.image_gc_high_threshold = Some(200);
    /// assert_eq!(config.validate().unwrap_err().kind(), ErrorKind::InvalidConfig);
    /// ```
    pub fn validate(&self) -> Result<(), Error> {
        match self.normalized()?.invalid_settings().into_iter().next() {
            Some(setting) => Err(Error::new(ErrorKind::InvalidConfig, setting)),
            None => Ok(()),
        }
    }

    /// Returns the settings in the form that the command line's parsers produce. Fails only for values that every
    /// release has rejected; `invalid_settings` reports the others.
    pub(crate) fn normalized(&self) -> Result<Self, Failure> {
        self.parse_values().with_kind(ErrorKind::InvalidConfig)
    }

    fn parse_values(&self) -> Result<Self, Failure> {
        let mut config = self.clone();
        if let Some(name) = &mut config.node.name {
            *name = node_name::parse(name)?;
        }
        if let Some(name) = &mut config.cluster.cluster_domain {
            *name = domain::parse(name).map_err(|cause| format!("--cluster-domain: {cause}"))?;
        }

        self.check_ip_families()?;
        config.roles = config.roles.normalized()?;
        local_storage::check(&config.local_storage_path(), &config.data_dir)?;

        self.backends.check_node(&self.node)?;
        self.backends.check(&self.control_plane)?;
        Ok(config)
    }

    /// Normalizes the settings for a command that must agree with a start, but accepts invalid ones.
    pub(crate) fn normalized_if_valid(self) -> Self {
        self.normalized().unwrap_or(self)
    }

    /// Returns the path of the admin kubeconfig.
    pub fn kubeconfig(&self) -> PathBuf {
        self.control_plane.kubeconfig.clone().unwrap_or_else(|| self.data_dir.join("admin.kubeconfig"))
    }

    /// Returns the static pod manifest directory.
    pub fn manifests(&self) -> PathBuf {
        self.data_dir.join("manifests")
    }

    /// Returns the pod CIDRs, primary IP family first.
    pub fn cluster_cidrs(&self) -> Vec<IpNet> {
        self.cidrs().cluster_cidrs()
    }

    /// Returns the Service CIDRs, primary IP family first.
    pub fn service_cidrs(&self) -> Vec<IpNet> {
        self.cidrs().service_cidrs()
    }

    pub(crate) fn settings(&self) -> ResolvedSettings {
        self.cluster.clone().into()
    }

    pub(crate) fn cidrs(&self) -> ResolvedCidrs {
        ResolvedCidrs::from(&self.ranges)
    }

    pub(crate) fn kubelet_port(&self) -> u16 {
        self.node.kubelet_port.unwrap_or(NodeConfig::KUBELET_PORT)
    }

    pub(crate) fn cgroup_driver(&self) -> CgroupDriver {
        self.node.cgroup_driver.unwrap_or(CgroupDriver::Cgroupfs)
    }

    pub(crate) fn has_rbac(&self) -> bool {
        self.control_plane.authorization_modes().contains(&AuthorizationMode::Rbac)
    }

    /// Returns whether the store is an external etcd or a custom backend, which the machine neither serves
    /// nor backs up.
    pub(crate) fn has_external_store(&self) -> bool {
        matches!(self.control_plane.store, StoreChoice::Etcd(_)) || self.backends.has_store()
    }

    pub(crate) fn has_store_on_disk(&self) -> bool {
        !self.has_external_store() && self.control_plane.store != StoreChoice::Memory
    }

    #[cfg(test)]
    pub(crate) fn example(change: impl FnOnce(&mut Self)) -> Self {
        let mut machine = Self::new("/data");
        change(&mut machine);
        machine
    }
}
