//! Cluster-wide settings. They are stored in the cluster, and every control plane node may state them.
//!
//! | module | job |
//! |---|---|
//! | `ownership` | merges what a machine states into the stored settings |
//! | `published` | their format in the ConfigMaps `kubeadm-config` and `kubelet-config` |
//! | `sync` | reads them at a start, writes them, and restarts a machine when they change |

pub(crate) mod kubeadm;
mod kubelet;
mod ownership;
mod published;
mod sync;

use std::collections::BTreeMap;
use std::net::IpAddr;

use jiff::SignedDuration;
use kube_node::EvictionHard;
use kube_node::network::mesh::Mode;
use serde::{Deserialize, Serialize};

pub(crate) use ownership::Statement;
pub(crate) use published::{PublishedSettings, published_ranges};
pub(crate) use sync::{
    CACHE_FILE, cached, changed, check_worker, publish, resolve, restart_if_changed, stagger,
};

/// The settings on which all machines of a cluster agree. They serialize by the names of their flags.
///
/// A control plane node owns those that it states, and resets one by no longer stating it. Every machine follows a change by
/// starting its process again; containers keep running.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct ClusterSettings {
    /// Built-in parts that no machine runs.
    pub disable: Vec<Part>,
    /// Further IngressClasses for the built-in ingress.
    pub ingress_class: Vec<String>,
    /// The TCP port for Ingress HTTP traffic; 0 disables it. Default: 80.
    pub ingress_http_port: u16,
    /// The TCP port for Ingress HTTPS traffic; 0 disables it. Default: 443.
    pub ingress_https_port: u16,
    /// Whether the Gateway API's CRDs and a GatewayClass are installed. Default: no.
    pub gateway_api: bool,
    /// A free address of the LAN for the API server, which one ready control plane node announces.
    pub virtual_ip: Option<IpAddr>,
    /// The first and last of free addresses of the LAN, for Services of type LoadBalancer.
    pub load_balancer_range: Option<(IpAddr, IpAddr)>,
    /// How pods on other nodes are reached. Default: direct routes on a shared link, otherwise VXLAN.
    #[serde(with = "crate::config::text")]
    pub pod_network: Mode,
    /// Hard eviction thresholds by signal, such as `memory.available` and `100Mi`. Default: upstream's.
    pub eviction_hard: BTreeMap<String, String>,
    /// The disk usage in percent at which image garbage collection starts. Default: 85.
    pub image_gc_high_threshold: u8,
    /// The grace period of a node's shutdown, in whole seconds; the last third is for critical pods. Default: 30 s.
    pub shutdown_grace_period: SignedDuration,
    /// Quantities that are reserved for the system on each node, by resource.
    pub system_reserved: BTreeMap<String, String>,
}

/// A built-in part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Part {
    /// Cluster DNS; pods still ask the tenth address of the Service CIDR.
    Dns,
    /// Ingresses and Gateways.
    Ingress,
    /// Ingresses and Gateways on worker nodes, which then may read none of their Secrets.
    IngressOnWorkers,
    /// The rules for Services.
    KubeProxy,
    /// Addresses for Services of type LoadBalancer.
    LoadBalancer,
    /// The StorageClasses local-path and local-sized, with their provisioner.
    LocalStorage,
    /// The API metrics.k8s.io.
    MetricsServer,
    /// Enforcement of NetworkPolicies.
    NetworkPolicy,
}

impl Default for ClusterSettings {
    fn default() -> Self {
        let thresholds = EvictionHard::default().by_signal();
        Self {
            disable: Vec::new(),
            ingress_class: Vec::new(),
            ingress_http_port: 80,
            ingress_https_port: 443,
            gateway_api: false,
            virtual_ip: None,
            load_balancer_range: None,
            pod_network: Mode::default(),
            eviction_hard: thresholds.into_iter().map(|(signal, value)| (signal.to_owned(), value)).collect(),
            image_gc_high_threshold: 85,
            shutdown_grace_period: SignedDuration::from_secs(30),
            system_reserved: BTreeMap::new(),
        }
    }
}

impl ClusterSettings {
    /// Whether a part runs.
    pub fn has(&self, part: Part) -> bool {
        !self.disable.contains(&part)
    }

    pub(crate) fn is_in_load_balancer_range(&self, address: IpAddr) -> bool {
        self.load_balancer_range.is_some_and(|(first, last)| (first..=last).contains(&address))
    }
}
