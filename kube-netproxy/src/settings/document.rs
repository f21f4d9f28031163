//! The serialized form of a `KubeProxyConfiguration` (`kubeproxy.config.k8s.io/v1alpha1`).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The supported `apiVersion`.
pub(super) const API_VERSION: &str = "kubeproxy.config.k8s.io/v1alpha1";
/// The supported `kind`.
pub(super) const KIND: &str = "KubeProxyConfiguration";

/// A `KubeProxyConfiguration` file. Durations use Go's notation; an absent or zero duration means the default.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct KubeProxyConfiguration {
    pub(super) api_version: String,
    pub(super) bind_address: String,
    pub(super) bind_address_hard_fail: bool,
    pub(super) client_connection: ClientConnection,
    #[serde(rename = "clusterCIDR")]
    pub(super) cluster_cidr: String,
    pub(super) config_sync_period: String,
    pub(super) detect_local: DetectLocal,
    pub(super) detect_local_mode: String,
    pub(super) healthz_bind_address: String,
    pub(super) hostname_override: String,
    pub(super) iptables: ProxyModeConfig,
    pub(super) kind: String,
    pub(super) metrics_bind_address: String,
    pub(super) mode: String,
    pub(super) nftables: ProxyModeConfig,
    pub(super) node_port_addresses: Vec<String>,
    /// The remaining fields: conntrack limits, and settings that have no effect here (other modes, logging,
    /// profiling, feature gates).
    #[serde(flatten)]
    pub(super) rest: BTreeMap<String, Value>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct ClientConnection {
    pub(super) kubeconfig: String,
    #[serde(flatten)]
    rest: BTreeMap<String, Value>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct DetectLocal {
    pub(super) bridge_interface: String,
    pub(super) interface_name_prefix: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct ProxyModeConfig {
    pub(super) masquerade_all: bool,
    pub(super) masquerade_bit: Option<i32>,
    pub(super) min_sync_period: String,
    pub(super) sync_period: String,
    #[serde(flatten)]
    rest: BTreeMap<String, Value>,
}

impl Default for KubeProxyConfiguration {
    fn default() -> Self {
        Self {
            api_version: API_VERSION.into(),
            bind_address: String::new(),
            bind_address_hard_fail: false,
            client_connection: ClientConnection::default(),
            cluster_cidr: String::new(),
            config_sync_period: String::new(),
            detect_local: DetectLocal::default(),
            detect_local_mode: String::new(),
            healthz_bind_address: String::new(),
            hostname_override: String::new(),
            iptables: ProxyModeConfig::default(),
            kind: KIND.into(),
            metrics_bind_address: String::new(),
            mode: String::new(),
            nftables: ProxyModeConfig::default(),
            node_port_addresses: Vec::new(),
            rest: BTreeMap::new(),
        }
    }
}

impl KubeProxyConfiguration {
    /// Applies defaults to fields that are absent, empty or zero.
    pub(super) fn set_defaults(&mut self) {
        let fill = |field: &mut String, value: &str| {
            if matches!(field.as_str(), "" | "0" | "0s") {
                value.clone_into(field);
            }
        };
        fill(&mut self.bind_address, "0.0.0.0");
        let is_ipv6 = self.bind_address.contains(':');
        let (unspecified, loopback) = if is_ipv6 { ("[::]", "[::1]") } else { ("0.0.0.0", "127.0.0.1") };
        fill(&mut self.healthz_bind_address, unspecified);
        fill(&mut self.metrics_bind_address, loopback);
        for (address, port) in
            [(&mut self.healthz_bind_address, 10256), (&mut self.metrics_bind_address, 10249)]
        {
            if address.parse::<std::net::SocketAddr>().is_err() && !address.ends_with(&format!(":{port}")) {
                let is_bare_ipv6 = address.parse::<std::net::Ipv6Addr>().is_ok();
                *address =
                    if is_bare_ipv6 { format!("[{address}]:{port}") } else { format!("{address}:{port}") };
            }
        }
        fill(&mut self.config_sync_period, "15m0s");
        for rules in [&mut self.iptables, &mut self.nftables] {
            rules.masquerade_bit.get_or_insert(14);
            fill(&mut rules.sync_period, "30s");
            fill(&mut rules.min_sync_period, "10ms");
        }
    }
}
