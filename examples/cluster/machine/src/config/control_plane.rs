//! The settings of the store and the API server.

use std::net::IpAddr;
use std::path::PathBuf;

use kube_api::auth::AuthorizationMode;
use kube_cluster_programs::etcd::EtcdOptions;

use super::StoreChoice;

const DEFAULT_SECURE_PORT: u16 = 6443;

/// The store and API server configuration of the machine that creates a cluster.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ControlPlaneConfig {
    /// The storage backend. Default: the embedded store in the data directory.
    pub store: StoreChoice,
    /// The client options for an external etcd.
    pub etcd: EtcdOptions,
    /// The API server's TCP port, on all addresses. Default: 6443.
    pub secure_port: Option<u16>,
    /// The IP address at which other machines reach the API server. Default: the node IP.
    pub advertise_address: Option<IpAddr>,
    /// The authorization modes, in order. Default, if empty: Node, RBAC.
    pub authorization_modes: Vec<AuthorizationMode>,
    /// Whether the control plane components run as static pods instead of in this process. Default: `false`.
    pub static_pods: bool,
    /// The kubeconfig that the admin credentials are written to. Default: `admin.kubeconfig` in the data directory.
    pub kubeconfig: Option<PathBuf>,
    /// A directory of manifests to keep applied to the cluster. Default: `addons` in the data directory.
    pub addons_dir: Option<PathBuf>,
    /// The number of simulated nodes in addition to the real node. Default: 0.
    pub simulated_nodes: usize,
    /// Whether the first start deploys the demo application. [`run`](crate::run) deploys none in a systemd service,
    /// or from a directory that was prepared for an unattended install. Default: `true`.
    pub demo: bool,
    /// The address of this machine's etcd member, which is advertised unless another is set.
    pub(crate) member_address: Option<IpAddr>,
}

impl Default for ControlPlaneConfig {
    fn default() -> Self {
        Self {
            store: StoreChoice::Embedded,
            etcd: EtcdOptions::default(),
            secure_port: None,
            advertise_address: None,
            authorization_modes: Vec::new(),
            static_pods: false,
            kubeconfig: None,
            addons_dir: None,
            simulated_nodes: 0,
            demo: true,
            member_address: None,
        }
    }
}

impl ControlPlaneConfig {
    pub(crate) fn secure_port(&self) -> u16 {
        self.secure_port.unwrap_or(DEFAULT_SECURE_PORT)
    }

    pub(crate) fn authorization_modes(&self) -> Vec<AuthorizationMode> {
        if self.authorization_modes.is_empty() {
            return vec![AuthorizationMode::Node, AuthorizationMode::Rbac];
        }
        self.authorization_modes.clone()
    }

    /// Returns the advertised address, unless it follows the node IP.
    pub(crate) fn fixed_address(&self) -> Option<IpAddr> {
        self.advertise_address.or(self.member_address)
    }
}
