//! A process's settings, read from a `KubeProxyConfiguration`.

mod document;
#[cfg(test)]
mod tests;
mod tracking;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use ipnet::IpNet;
use jiff::SignedDuration;
use kube_api_compat::yaml;
use serde_json::Value;

use crate::{Config, Error, Result};
use document::{API_VERSION, Document, KIND, Rules};
pub use tracking::Tracking;

/// The settings of a proxy and its process, from a `KubeProxyConfiguration` (`kubeproxy.config.k8s.io/v1alpha1`).
///
/// Parsed but ignored: the per-mode sections except for masquerading and sync periods; feature gates, logging,
/// profiling, the OOM score, and client rate limits. The minimum sync period defaults to 10 ms, where upstream's is one
/// second.
#[doc(alias = "KubeProxyConfiguration")]
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Settings {
    /// The configuration for [`Proxy::new`](crate::Proxy::new); the process has to fill in the node's name and
    /// addresses.
    pub proxy: Config,
    /// The proxy mode.
    pub mode: Mode,
    /// The kubeconfig to reach the API server with.
    pub kubeconfig: Option<PathBuf>,
    /// The node name, if it differs from the hostname.
    pub hostname_override: Option<String>,
    /// The node IP, if it differs from the one in the Node object.
    pub node_ip: Option<IpAddr>,
    /// The bind address of the health check server.
    pub healthz_address: SocketAddr,
    /// The bind address of the metrics server.
    pub metrics_address: SocketAddr,
    /// Whether the process exits if it cannot bind these addresses.
    pub bind_hard_fail: bool,
    /// How cluster-internal traffic is detected.
    pub local_traffic: LocalTraffic,
    /// Where node ports are served.
    pub node_ports: NodePorts,
    /// A proxy that has not applied a change for twice this period is unhealthy.
    pub sync_period: Duration,
    /// The conntrack sysctls that the process should set.
    pub tracking: Tracking,
    document: Document,
}

/// The proxy mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Mode {
    /// nftables rules. Upstream's other modes map to this one, as they behave alike.
    #[default]
    Nftables,
    /// An unprivileged userspace proxy; upstream has removed this mode.
    Userspace,
}

/// How cluster-internal traffic is detected (`detectLocalMode`).
#[doc(alias = "detectLocalMode")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum LocalTraffic {
    /// By a source address in [`Config::cluster_cidrs`].
    ClusterCidr,
    /// By a source address in the Node's pod CIDRs.
    NodeCidr,
    /// By arrival on one of [`Config::cluster_interfaces`].
    Interfaces,
}

/// Where node ports are served.
#[doc(alias = "nodePortAddresses")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum NodePorts {
    /// On the addresses in [`Config::node_port_addresses`].
    Listed,
    /// On the Node's addresses.
    Primary,
}

impl Settings {
    /// Parses a `KubeProxyConfiguration` in YAML or JSON.
    ///
    /// # Errors
    /// [`Error::Settings`] with all validation errors, worded as upstream's.
    ///
    /// ```
    /// let settings = kube_netproxy::Settings::from_yaml("
    /// apiVersion: kubeproxy.config.k8s.io/v1alpha1
    /// kind: KubeProxyConfiguration
    /// mode: nftables
    /// clusterCIDR: 10.244.0.0/16
    /// nftables: {masqueradeAll: true}
    /// ")?;
    /// assert!(settings.proxy.masquerade_all);
    /// assert_eq!(settings.healthz_address.port(), 10256);
    /// # Ok::<(), kube_netproxy::Error>(())
    /// ```
    pub fn from_yaml(text: &str) -> Result<Self> {
        let mut document = decode(text)?;
        document.set_defaults();
        let mut complaints = Complaints::default();
        let settings = read(document, &mut complaints);
        match complaints.0.as_slice() {
            [] => Ok(settings),
            [single] => Err(Error::Settings { reason: single.clone() }),
            several => Err(Error::Settings { reason: format!("[{}]", several.join(", ")) }),
        }
    }

    /// Serializes the configuration as YAML, with defaults filled in.
    ///
    /// # Errors
    /// [`Error::Settings`] if a value cannot be serialized, which cannot happen for a parsed configuration.
    pub fn to_yaml(&self) -> Result<String> {
        // By way of a value, whose fields are sorted as upstream's are.
        let value = serde_json::to_value(&self.document).map_err(unreadable)?;
        serde_saphyr::to_string(&value).map_err(unreadable)
    }

    /// Serializes the configuration as JSON, with defaults filled in, as upstream serves it at `/configz`.
    #[must_use]
    pub fn to_configz(&self) -> String {
        serde_json::json!({"kubeproxy.config.k8s.io": self.document}).to_string()
    }
}

fn unreadable(error: impl std::fmt::Display) -> Error {
    Error::Settings { reason: error.to_string() }
}

fn decode(text: &str) -> Result<Document> {
    let file = yaml::Document::parse(text).and_then(yaml::Document::strict).map_err(unreadable)?.without(&[]);
    let value: Value = file.decode().map_err(unreadable)?;
    let field = |name| value.get(name).and_then(Value::as_str).unwrap_or_default();
    match (field("kind"), field("apiVersion")) {
        (KIND, API_VERSION) => file.decode().map_err(unreadable),
        ("", _) => Err(unreadable("Object 'Kind' is missing")),
        (_, "") => Err(unreadable("Object 'apiVersion' is missing")),
        (kind, version) => Err(unreadable(format!("no kind {kind:?} is registered for version {version:?}"))),
    }
}

/// A field that is null is one that is absent.
/// What is wrong, in upstream's words: people search for them.
#[derive(Default)]
struct Complaints(Vec<String>);

impl Complaints {
    fn invalid(&mut self, field: &str, value: &str, reason: &str) {
        self.0.push(format!("KubeProxyConfiguration.{field}: Invalid value: {value:?}: {reason}"));
    }

    fn parse<T: FromStr>(&mut self, field: &str, value: &str, reason: &str) -> Option<T> {
        let parsed = value.parse().ok();
        if parsed.is_none() {
            self.invalid(field, value, reason);
        }
        parsed
    }

    fn duration(&mut self, field: &str, value: &str) -> Duration {
        let parsed = self.parse(field, value, "invalid duration").unwrap_or(SignedDuration::ZERO);
        if parsed.is_negative() {
            self.invalid(field, value, "must be greater than or equal to 0");
        }
        Duration::try_from(parsed).unwrap_or_default()
    }

    fn ranges<'a>(&mut self, field: &str, list: impl Iterator<Item = &'a str>) -> Vec<IpNet> {
        list.filter_map(|range| self.parse(field, range.trim(), "must be a valid CIDR")).collect()
    }
}

fn read(document: Document, complaints: &mut Complaints) -> Settings {
    const ADDRESS: &str = "must be IP:port";
    let unspecified = SocketAddr::from(([0, 0, 0, 0], 0));
    let (mode, rules) = mode(&document, complaints);
    let node_ports = match document.node_port_addresses.as_slice() {
        [primary] if primary == "primary" => NodePorts::Primary,
        _ => NodePorts::Listed,
    };
    let listed = document.node_port_addresses.iter().filter(|_| node_ports == NodePorts::Listed);
    let (local_traffic, cluster_interfaces) = local_traffic(&document, complaints);
    complaints.duration("ConfigSyncPeriod", &document.config_sync_period);
    let node_ip: Option<IpAddr> = complaints.parse(
        "BindAddress",
        &document.bind_address,
        "not a valid textual representation of an IP address",
    );
    // Where interfaces tell who is inside, addresses do not.
    let ranges = document.cluster_cidr.split(',').filter(|range| !range.is_empty());
    let ranges = ranges.filter(|_| local_traffic != LocalTraffic::Interfaces);
    let bit = rules.masquerade_bit.unwrap_or(14);
    if !(0..=31).contains(&bit) {
        complaints.invalid("MasqueradeBit", &bit.to_string(), "must be within the range [0, 31]");
    }
    let proxy = Config {
        cluster_cidrs: complaints.ranges("ClusterCIDR", ranges),
        cluster_interfaces,
        masquerade_all: rules.masquerade_all,
        masquerade_bit: u8::try_from(bit).unwrap_or_default(),
        node_port_addresses: complaints.ranges("NodePortAddresses", listed.map(String::as_str)),
        min_sync_period: complaints.duration("MinSyncPeriod", &rules.min_sync_period),
        ..Config::default()
    };
    let full = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    let (healthz, metrics) = (&document.healthz_bind_address, &document.metrics_bind_address);
    Settings {
        proxy,
        mode,
        kubeconfig: full(&document.client_connection.kubeconfig).map(PathBuf::from),
        hostname_override: full(&document.hostname_override).map(|name| name.trim().to_lowercase()),
        node_ip: node_ip.filter(|ip| !ip.is_unspecified()),
        healthz_address: complaints.parse("HealthzBindAddress", healthz, ADDRESS).unwrap_or(unspecified),
        metrics_address: complaints.parse("MetricsBindAddress", metrics, ADDRESS).unwrap_or(unspecified),
        bind_hard_fail: document.bind_address_hard_fail,
        local_traffic,
        node_ports,
        sync_period: complaints.duration("SyncPeriod", &rules.sync_period),
        tracking: Tracking::read(document.rest.get("conntrack").unwrap_or(&Value::Null), complaints),
        document,
    }
}

/// How traffic from inside the cluster is told, and the interfaces by which, if it is by them.
fn local_traffic(document: &Document, complaints: &mut Complaints) -> (LocalTraffic, Vec<String>) {
    const MODES: &str =
        "supported values: \"ClusterCIDR\", \"NodeCIDR\", \"BridgeInterface\", \"InterfaceNamePrefix\"";
    let (field, name, rest) = match document.detect_local_mode.as_str() {
        "" | "ClusterCIDR" => return (LocalTraffic::ClusterCidr, Vec::new()),
        "NodeCIDR" => return (LocalTraffic::NodeCidr, Vec::new()),
        "BridgeInterface" => ("InterfaceName", &document.detect_local.bridge_interface, ""),
        "InterfaceNamePrefix" => ("InterfacePrefix", &document.detect_local.interface_name_prefix, "*"),
        other => {
            complaints.0.push(format!(
                "KubeProxyConfiguration.DetectLocalMode: Unsupported value: {other:?}: {MODES}"
            ));
            return (LocalTraffic::ClusterCidr, Vec::new());
        }
    };
    let field = format!("DetectLocalConfiguration.{field}");
    match name.len() {
        0 => complaints.invalid(&field, name, "must not be empty"),
        1..=15 => {}
        _ => complaints.invalid(&field, name, "must be no more than 15 bytes"),
    }
    (LocalTraffic::Interfaces, vec![format!("{name}{rest}")])
}

/// The mode, and the section that belongs to it.
fn mode(document: &Document, complaints: &mut Complaints) -> (Mode, Rules) {
    match document.mode.as_str() {
        "nftables" => (Mode::Nftables, document.nftables.clone()),
        "" | "iptables" | "ipvs" => (Mode::Nftables, document.iptables.clone()),
        "userspace" => (Mode::Userspace, document.iptables.clone()),
        other => {
            let reason = "must be iptables, ipvs, nftables or blank (blank means the best-available proxy [currently nftables])";
            complaints.invalid("ProxyMode", other, reason);
            (Mode::Nftables, Rules::default())
        }
    }
}
