//! The serialized form of a `KubeProxyConfiguration` (`kubeproxy.config.k8s.io/v1alpha1`).

use std::collections::BTreeMap;
use std::net::{Ipv6Addr, SocketAddr};

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The supported `apiVersion`.
pub(super) const API_VERSION: &str = "kubeproxy.config.k8s.io/v1alpha1";
/// The supported `kind`.
pub(super) const KIND: &str = "KubeProxyConfiguration";

pub(super) const DEFAULT_MASQUERADE_BIT: i32 = 14;
const HEALTHZ_PORT: u16 = 10256;
const METRICS_PORT: u16 = 10249;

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
        set_default(&mut self.bind_address, "0.0.0.0");

        // The servers listen in the IP family of the bind address.
        if self.bind_address.contains(':') {
            set_default(&mut self.healthz_bind_address, "[::]");
            set_default(&mut self.metrics_bind_address, "[::1]");
        } else {
            set_default(&mut self.healthz_bind_address, "0.0.0.0");
            set_default(&mut self.metrics_bind_address, "127.0.0.1");
        }
        set_default_port(&mut self.healthz_bind_address, HEALTHZ_PORT);
        set_default_port(&mut self.metrics_bind_address, METRICS_PORT);

        set_default(&mut self.config_sync_period, "15m0s");
        for rules in [&mut self.iptables, &mut self.nftables] {
            rules.masquerade_bit.get_or_insert(DEFAULT_MASQUERADE_BIT);
            set_default(&mut rules.sync_period, "30s");
            set_default(&mut rules.min_sync_period, "10ms");
        }
    }
}

fn set_default(field: &mut String, value: &str) {
    if matches!(field.as_str(), "" | "0" | "0s") {
        value.clone_into(field);
    }
}

fn set_default_port(address: &mut String, port: u16) {
    if address.parse::<SocketAddr>().is_ok() || address.ends_with(&format!(":{port}")) {
        return;
    }
    *address = if address.parse::<Ipv6Addr>().is_ok() {
        format!("[{address}]:{port}")
    } else {
        format!("{address}:{port}")
    };
}
