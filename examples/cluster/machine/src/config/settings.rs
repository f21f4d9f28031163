//! Cluster-wide settings. They are stored in the cluster, and any control plane node may set them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use jiff::SignedDuration;
use kube_node::internal::network::mesh::Mode;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The settings that all machines of a cluster share. Fields serialize under the names of their flags.
///
/// A field that is `None`, or an empty list, is unset: the cluster keeps the value that another machine has given it,
/// or has the default. A control plane node owns the settings that its configuration sets, and removing a setting from
/// that configuration resets it. Every machine applies a change by restarting its components; containers keep running.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct ClusterSettings {
    /// The built-in components to disable on all machines.
    pub disable: Vec<BuiltinComponent>,
    /// Additional IngressClasses for the built-in ingress controller.
    pub ingress_class: Vec<String>,
    /// The TCP port for Ingress HTTP traffic; 0 disables it. Default: 80.
    pub ingress_http_port: Option<u16>,
    /// The TCP port for Ingress HTTPS traffic; 0 disables it. Default: 443.
    pub ingress_https_port: Option<u16>,
    /// The CIDRs of proxies in front of the ingress, which may state the client's address.
    pub ingress_trusted_proxies: Vec<IpNet>,
    /// The DNS domain of Services and pods. It cannot change after the first start. Default: `cluster.local`.
    pub cluster_domain: Option<String>,
    /// Whether cluster DNS also runs as pods, for network plugins that enforce NetworkPolicies. Default: `false`.
    pub dns_pods: Option<bool>,
    /// Whether to install the Gateway API CRDs and a GatewayClass. Default: `false`.
    pub gateway_api: Option<bool>,
    /// A virtual IP for the API server: an unused LAN address that one ready control plane node announces.
    pub virtual_ip: Option<IpAddr>,
    /// The first and last address of an unused LAN range for Services of type LoadBalancer.
    pub load_balancer_range: Option<(IpAddr, IpAddr)>,
    /// Whether Services of type LoadBalancer answer at the nodes' own addresses. Default: `false`.
    pub load_balancer_on_nodes: Option<bool>,
    /// The routing mode for pods on other nodes. Default: direct routes on a shared link, otherwise VXLAN.
    #[serde(with = "crate::config::text::optional")]
    pub pod_network: Option<Mode>,
    /// Hard eviction thresholds by signal, such as `memory.available` and `100Mi`. Default: upstream's,
    /// and 10% for `pid.available`, which also applies if that signal is omitted.
    pub eviction_hard: Option<BTreeMap<String, String>>,
    /// The disk usage in percent at which image garbage collection starts. Default: 85.
    pub image_gc_high_threshold: Option<u8>,
    /// The grace period for graceful node shutdown, in whole seconds. The last third is reserved for critical
    /// pods. Default: 30 s.
    pub shutdown_grace_period: Option<SignedDuration>,
    /// The resources reserved for system daemons on each node, as quantities by resource name.
    pub system_reserved: Option<BTreeMap<String, String>>,
}

/// A built-in component that can be disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum BuiltinComponent {
    /// Cluster DNS. When it is disabled, pods still use the tenth address of the Service CIDR as their nameserver.
    Dns,
    /// The controller for Ingresses and Gateways.
    Ingress,
    /// Ingresses and Gateways on worker nodes. When it is disabled, workers cannot read their TLS Secrets.
    IngressOnWorkers,
    /// kube-proxy, which programs the rules for Services.
    KubeProxy,
    /// IP allocation for Services of type LoadBalancer.
    LoadBalancer,
    /// The `local-path` and `local-sized` StorageClasses and their provisioner.
    LocalStorage,
    /// The `metrics.k8s.io` API.
    MetricsServer,
    /// Enforcement of NetworkPolicies.
    NetworkPolicy,
}

/// The cluster-wide settings that a machine sets, by flag name.
pub(crate) type DeclaredSettings = BTreeMap<String, Value>;

impl ClusterSettings {
    pub(crate) fn declared(&self) -> DeclaredSettings {
        let mut values: DeclaredSettings = serde_json::from_value(json!(self)).unwrap_or_default();
        values.retain(|_, value| !value.is_null() && *value != json!([]));
        values
    }
}
