//! Parses and validates a `KubeProxyConfiguration`.

mod conntrack;
mod document;
#[cfg(test)]
mod tests;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use kube_api_values::yaml;
use serde_json::Value;

use crate::cidrs::pod_cidrs;
use crate::{Config, Error, Result};
use conntrack::ConntrackSettings;
use document::{API_VERSION, DEFAULT_MASQUERADE_BIT, KIND, KubeProxyConfiguration, ProxyModeConfig};

/// The settings of a proxy and its process, from a `KubeProxyConfiguration` (`kubeproxy.config.k8s.io/v1alpha1`).
///
/// Parsed but ignored: the per-mode sections except for masquerading and sync periods; feature gates, logging,
/// profiling, the OOM score, and client rate limits. The minimum sync period defaults to 10 ms, where upstream's is one
/// second.
#[doc(alias = "KubeProxyConfiguration")]
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Settings {
    /// The configuration for [`Proxy::new`](crate::Proxy::new), without what [`config_for`](Self::config_for) adds.
    pub proxy: Config,
    /// The path of the kubeconfig for connecting to the API server.
    pub kubeconfig: Option<PathBuf>,
    /// The node name, if it differs from the hostname.
    pub hostname_override: Option<String>,
    /// The node IP, if it differs from the one in the Node object.
    pub node_ip: Option<IpAddr>,
    /// The bind address of the health check server.
    pub healthz_address: SocketAddr,
    /// The bind address of the metrics server.
    pub metrics_address: SocketAddr,
    /// Whether the process exits if it cannot bind the health check or metrics address.
    pub bind_hard_fail: bool,
    /// The sync period. The proxy is unhealthy if a change stays unsynced for twice this long.
    pub sync_period: Duration,
    mode: Mode,
    local_traffic: LocalTraffic,
    node_ports: NodePorts,
    tracking: ConntrackSettings,
    config_file: KubeProxyConfiguration,
}

/// The proxy mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Mode {
    /// Programs nftables rules. The other kube-proxy modes, such as `iptables` and `ipvs`, also select this
    /// mode, as they behave alike.
    #[default]
    Nftables,
    /// An unprivileged userspace proxy; upstream has removed this mode.
    Userspace,
}

/// The method for detecting cluster-internal traffic (`detectLocalMode`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LocalTraffic {
    /// Traffic is internal if its source address is in [`Config::cluster_cidrs`].
    ClusterCidr,
    /// Traffic is internal if its source address is in the Node's pod CIDRs.
    NodeCidr,
    /// Traffic is internal if it arrives on one of [`Config::cluster_interfaces`].
    Interfaces,
}

/// The node addresses on which node ports are served (`nodePortAddresses`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NodePorts {
    /// Serves node ports on the addresses in [`Config::node_port_addresses`].
    Listed,
    /// Serves node ports on the Node's primary addresses.
    Primary,
}

impl Settings {
    /// Parses a `KubeProxyConfiguration` in YAML or JSON.
    ///
    /// # Errors
    /// Returns [`Error::Settings`] with all validation errors, worded as in upstream kube-proxy.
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
        let mut errors = ValidationErrors::default();
        let settings = build_settings(document, &mut errors);
        match errors.messages.as_slice() {
            [] => Ok(settings),
            [single] => Err(Error::Settings { reason: single.clone() }),
            several => Err(Error::Settings { reason: format!("[{}]", several.join(", ")) }),
        }
    }

    /// Whether the mode is `userspace`, for [`Userspace`](crate::Userspace). All other modes, such as `iptables` and
    /// `ipvs`, mean nftables.
    #[must_use]
    pub fn is_userspace(&self) -> bool {
        self.mode == Mode::Userspace
    }

    /// Whether a setting depends on the Node, so that the proxy must not start before that exists.
    #[must_use]
    pub fn needs_node(&self) -> bool {
        self.node_ports == NodePorts::Primary || self.local_traffic == LocalTraffic::NodeCidr
    }

    /// Returns the proxy's configuration, completed with the name, addresses and pod CIDRs of its Node.
    #[must_use]
    pub fn config_for(&self, node: &Node) -> Config {
        let mut config = self.proxy.clone();
        config.node_name = node.metadata.name.clone().unwrap_or_default();
        config.node_ips = internal_ips(node);
        if let Some(ip) = self.node_ip {
            config.node_ips.retain(|other| other.is_ipv4() != ip.is_ipv4());
            config.node_ips.push(ip);
        }

        if self.node_ports == NodePorts::Primary {
            config.node_port_addresses = config.node_ips.iter().copied().map(IpNet::from).collect();
        }
        if self.local_traffic == LocalTraffic::NodeCidr {
            config.cluster_cidrs = pod_cidrs(node).collect();
        }
        config
    }

    /// Returns the sysctls under `/proc/sys/net/netfilter` that the process should set, for a host with `cores` CPU
    /// cores. Omitted or zero settings have none.
    #[must_use]
    pub fn conntrack_sysctls(&self, cores: u64) -> Vec<(&'static str, u64)> {
        self.tracking.parameters(cores)
    }

    /// Serializes the configuration as YAML, with defaults filled in.
    ///
    /// # Errors
    /// Returns [`Error::Settings`] if a value cannot be serialized, which cannot happen for a parsed configuration.
    pub fn to_yaml(&self) -> Result<String> {
        // Go through a JSON value, so that the fields are sorted as in upstream's output.
        let value = serde_json::to_value(&self.config_file).map_err(settings_error)?;
        serde_saphyr::to_string(&value).map_err(settings_error)
    }

    /// Serializes the configuration as JSON, with defaults filled in, as upstream serves it at `/configz`.
    #[must_use]
    pub fn to_configz(&self) -> String {
        serde_json::json!({"kubeproxy.config.k8s.io": self.config_file}).to_string()
    }
}

/// Returns the Node's first `InternalIP` of each IP family.
fn internal_ips(node: &Node) -> Vec<IpAddr> {
    let listed = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    let internal = listed.filter(|address| address.type_ == "InternalIP");
    let mut addresses: Vec<IpAddr> = Vec::new();
    for address in internal.filter_map(|address| address.address.parse::<IpAddr>().ok()) {
        if addresses.iter().all(|known| known.is_ipv4() != address.is_ipv4()) {
            addresses.push(address);
        }
    }
    addresses
}

fn settings_error(error: impl std::fmt::Display) -> Error {
    Error::Settings { reason: error.to_string() }
}

fn decode(text: &str) -> Result<KubeProxyConfiguration> {
    let file =
        yaml::Document::parse(text).and_then(yaml::Document::strict).map_err(settings_error)?.without(&[]);
    let value: Value = file.decode().map_err(settings_error)?;

    // The kind is checked first, so that another kind of file is not reported by one of its fields.
    let kind = value["kind"].as_str().unwrap_or_default();
    let api_version = value["apiVersion"].as_str().unwrap_or_default();
    match (kind, api_version) {
        (KIND, API_VERSION) => file.decode().map_err(settings_error),
        ("", _) => Err(settings_error("Object 'Kind' is missing")),
        (_, "") => Err(settings_error("Object 'apiVersion' is missing")),
        (kind, version) => {
            Err(settings_error(format!("no kind {kind:?} is registered for version {version:?}")))
        }
    }
}

/// Validation errors, worded as in upstream kube-proxy because users search for these messages.
#[derive(Default)]
struct ValidationErrors {
    messages: Vec<String>,
}

impl ValidationErrors {
    fn invalid(&mut self, field: &str, value: &str, reason: &str) {
        self.messages.push(format!("KubeProxyConfiguration.{field}: Invalid value: {value:?}: {reason}"));
    }

    fn parse<T: FromStr>(&mut self, field: &str, value: &str, reason: &str) -> Option<T> {
        let parsed = value.parse().ok();
        if parsed.is_none() {
            self.invalid(field, value, reason);
        }
        parsed
    }

    fn parse_duration(&mut self, field: &str, value: &str) -> Duration {
        let Ok(parsed) = kube_api_values::duration::parse(value) else {
            self.invalid(field, value, "invalid duration");
            return Duration::ZERO;
        };
        if parsed.is_negative() {
            self.invalid(field, value, "must be greater than or equal to 0");
        }
        Duration::try_from(parsed).unwrap_or_default()
    }

    fn parse_cidrs<'a>(&mut self, field: &str, list: impl Iterator<Item = &'a str>) -> Vec<IpNet> {
        list.filter_map(|range| self.parse(field, range.trim(), "must be a valid CIDR")).collect()
    }

    fn parse_address(&mut self, field: &str, value: &str) -> SocketAddr {
        self.parse(field, value, "must be IP:port").unwrap_or(SocketAddr::from(([0, 0, 0, 0], 0)))
    }
}

/// Converts the document. An invalid field gets a placeholder, so that `errors` reports all of them at once.
fn build_settings(document: KubeProxyConfiguration, errors: &mut ValidationErrors) -> Settings {
    let (mode, rules) = parse_mode(&document, errors);
    let (local_traffic, cluster_interfaces) = parse_detect_local(&document, errors);
    // This period has no effect, but is validated as upstream does.
    errors.parse_duration("ConfigSyncPeriod", &document.config_sync_period);
    let node_ip: Option<IpAddr> = errors.parse(
        "BindAddress",
        &document.bind_address,
        "not a valid textual representation of an IP address",
    );
    let bit = rules.masquerade_bit.unwrap_or(DEFAULT_MASQUERADE_BIT);
    if !(0..=31).contains(&bit) {
        errors.invalid("MasqueradeBit", &bit.to_string(), "must be within the range [0, 31]");
    }

    let mut proxy = Config {
        cluster_interfaces,
        masquerade_all: rules.masquerade_all,
        masquerade_bit: u8::try_from(bit).unwrap_or_default(),
        ..Config::default()
    };
    // `clusterCIDR` is ignored when local traffic is detected by interface.
    if local_traffic != LocalTraffic::Interfaces {
        let cidrs = document.cluster_cidr.split(',').filter(|cidr| !cidr.is_empty());
        proxy.cluster_cidrs = errors.parse_cidrs("ClusterCIDR", cidrs);
    }
    let node_ports = match document.node_port_addresses.as_slice() {
        [primary] if primary == "primary" => NodePorts::Primary,
        listed => {
            proxy.node_port_addresses =
                errors.parse_cidrs("NodePortAddresses", listed.iter().map(String::as_str));
            NodePorts::Listed
        }
    };
    proxy.min_sync_period = errors.parse_duration("MinSyncPeriod", &rules.min_sync_period);

    Settings {
        proxy,
        mode,
        kubeconfig: non_empty(&document.client_connection.kubeconfig).map(PathBuf::from),
        hostname_override: non_empty(&document.hostname_override).map(|name| name.trim().to_lowercase()),
        node_ip: node_ip.filter(|ip| !ip.is_unspecified()),
        healthz_address: errors.parse_address("HealthzBindAddress", &document.healthz_bind_address),
        metrics_address: errors.parse_address("MetricsBindAddress", &document.metrics_bind_address),
        bind_hard_fail: document.bind_address_hard_fail,
        local_traffic,
        node_ports,
        sync_period: errors.parse_duration("SyncPeriod", &rules.sync_period),
        tracking: ConntrackSettings::read(document.rest.get("conntrack").unwrap_or(&Value::Null), errors),
        config_file: document,
    }
}

fn non_empty(text: &str) -> Option<&str> {
    if text.is_empty() { None } else { Some(text) }
}

/// Parses `detectLocalMode`. Returns the detection method and, for the interface-based modes, the interface
/// name or prefix.
fn parse_detect_local(
    document: &KubeProxyConfiguration,
    errors: &mut ValidationErrors,
) -> (LocalTraffic, Vec<String>) {
    const MODES: &str =
        "supported values: \"ClusterCIDR\", \"NodeCIDR\", \"BridgeInterface\", \"InterfaceNamePrefix\"";
    let (field, name, suffix) = match document.detect_local_mode.as_str() {
        "" | "ClusterCIDR" => return (LocalTraffic::ClusterCidr, Vec::new()),
        "NodeCIDR" => return (LocalTraffic::NodeCidr, Vec::new()),
        "BridgeInterface" => ("InterfaceName", &document.detect_local.bridge_interface, ""),
        "InterfaceNamePrefix" => ("InterfacePrefix", &document.detect_local.interface_name_prefix, "*"),
        other => {
            errors.messages.push(format!(
                "KubeProxyConfiguration.DetectLocalMode: Unsupported value: {other:?}: {MODES}"
            ));
            return (LocalTraffic::ClusterCidr, Vec::new());
        }
    };
    let field = format!("DetectLocalConfiguration.{field}");
    match name.len() {
        0 => errors.invalid(&field, name, "must not be empty"),
        1..=15 => {}
        _ => errors.invalid(&field, name, "must be no more than 15 bytes"),
    }
    (LocalTraffic::Interfaces, vec![format!("{name}{suffix}")])
}

/// Parses `mode`. Returns the proxy mode and the configuration section that applies to it.
fn parse_mode(document: &KubeProxyConfiguration, errors: &mut ValidationErrors) -> (Mode, ProxyModeConfig) {
    match document.mode.as_str() {
        "nftables" => (Mode::Nftables, document.nftables.clone()),
        "" | "iptables" | "ipvs" => (Mode::Nftables, document.iptables.clone()),
        "userspace" => (Mode::Userspace, document.iptables.clone()),
        other => {
            let reason = "must be iptables, ipvs, nftables or blank (blank means the best-available proxy [currently nftables])";
            errors.invalid("ProxyMode", other, reason);
            (Mode::Nftables, ProxyModeConfig::default())
        }
    }
}
