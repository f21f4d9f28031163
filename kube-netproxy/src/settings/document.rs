//! The shape of a `KubeProxyConfiguration`, as in `kubeproxy.config.k8s.io/v1alpha1`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The version that is read.
pub(super) const API_VERSION: &str = "kubeproxy.config.k8s.io/v1alpha1";
/// The kind that is read.
pub(super) const KIND: &str = "KubeProxyConfiguration";

/// Durations are in Go's notation; one that is absent or zero is the default.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Document {
    pub(super) api_version: String,
    pub(super) bind_address: String,
    pub(super) bind_address_hard_fail: bool,
    pub(super) client_connection: Connection,
    #[serde(rename = "clusterCIDR")]
    pub(super) cluster_cidr: String,
    pub(super) config_sync_period: String,
    pub(super) detect_local: Detection,
    pub(super) detect_local_mode: String,
    pub(super) healthz_bind_address: String,
    pub(super) hostname_override: String,
    pub(super) iptables: Rules,
    pub(super) kind: String,
    pub(super) metrics_bind_address: String,
    pub(super) mode: String,
    pub(super) nftables: Rules,
    pub(super) node_port_addresses: Vec<String>,
    /// Limits of connection tracking, and what has no effect here: other modes, logs, profiling, feature gates.
    #[serde(flatten)]
    pub(super) rest: BTreeMap<String, Value>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Connection {
    pub(super) kubeconfig: String,
    #[serde(flatten)]
    rest: BTreeMap<String, Value>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Detection {
    pub(super) bridge_interface: String,
    pub(super) interface_name_prefix: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Rules {
    pub(super) masquerade_all: bool,
    pub(super) masquerade_bit: Option<i32>,
    pub(super) min_sync_period: String,
    pub(super) sync_period: String,
    #[serde(flatten)]
    rest: BTreeMap<String, Value>,
}

impl Default for Document {
    fn default() -> Self {
        Self {
            api_version: API_VERSION.into(),
            bind_address: String::new(),
            bind_address_hard_fail: false,
            client_connection: Connection::default(),
            cluster_cidr: String::new(),
            config_sync_period: String::new(),
            detect_local: Detection::default(),
            detect_local_mode: String::new(),
            healthz_bind_address: String::new(),
            hostname_override: String::new(),
            iptables: Rules::default(),
            kind: KIND.into(),
            metrics_bind_address: String::new(),
            mode: String::new(),
            nftables: Rules::default(),
            node_port_addresses: Vec::new(),
            rest: BTreeMap::new(),
        }
    }
}

impl Document {
    /// Fills in what is absent, where being empty or zero counts as that.
    pub(super) fn set_defaults(&mut self) {
        let fill = |field: &mut String, value: &str| {
            if matches!(field.as_str(), "" | "0" | "0s") {
                value.clone_into(field);
            }
        };
        fill(&mut self.bind_address, "0.0.0.0");
        let six = self.bind_address.contains(':');
        let (anywhere, here) = if six { ("[::]", "[::1]") } else { ("0.0.0.0", "127.0.0.1") };
        fill(&mut self.healthz_bind_address, anywhere);
        fill(&mut self.metrics_bind_address, here);
        for (address, port) in
            [(&mut self.healthz_bind_address, 10256), (&mut self.metrics_bind_address, 10249)]
        {
            if address.parse::<std::net::SocketAddr>().is_err() && !address.ends_with(&format!(":{port}")) {
                let bare = address.parse::<std::net::Ipv6Addr>().is_ok();
                *address = if bare { format!("[{address}]:{port}") } else { format!("{address}:{port}") };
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
