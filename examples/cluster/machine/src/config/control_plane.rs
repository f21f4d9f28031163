use std::net::IpAddr;
use std::path::PathBuf;

use kube_api::auth::AuthorizationMode;
use kube_cluster_programs::etcd::EtcdFlags;

use super::Store;

/// The store and API server of the machine that founds a cluster.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ControlPlaneConfig {
    /// Default: embedded, in the data directory.
    pub store: Store,
    /// How an external etcd is used.
    pub etcd: EtcdFlags,
    /// The API server's TCP port, on all addresses. Default: 6443.
    pub secure_port: u16,
    /// Where other machines reach the API server. Default: the node's address.
    pub advertise_address: Option<IpAddr>,
    /// The authorizers, in order. Default: Node, RBAC.
    pub authorization_modes: Vec<AuthorizationMode>,
    /// Whether the roles run as static pods, instead of in this process. Default: no.
    pub static_pods: bool,
    /// The kubeconfig that gets the administrator's credentials. Default: `admin.kubeconfig` in the data directory.
    pub kubeconfig: Option<PathBuf>,
    /// A directory of manifests that are kept applied. Default: `addons` in the data directory.
    pub addons_dir: Option<PathBuf>,
    /// The number of simulated nodes beside the real one. Default: none.
    pub simulated_nodes: usize,
    /// Whether the first start deploys the demo. Default: yes.
    pub demo: bool,
}

impl Default for ControlPlaneConfig {
    fn default() -> Self {
        Self {
            store: Store::Embedded,
            etcd: EtcdFlags::default(),
            secure_port: 6443,
            advertise_address: None,
            authorization_modes: vec![AuthorizationMode::Node, AuthorizationMode::Rbac],
            static_pods: false,
            kubeconfig: None,
            addons_dir: None,
            simulated_nodes: 0,
            demo: true,
        }
    }
}
