//! The command-line flags of kube-proxy, and how they combine with the config file.

use std::path::PathBuf;

use clap::{Args, Parser};
use kube_cluster_compose::Failure;
use kube_netproxy::Settings;
use serde_json::{Value, json};

use super::conntrack::ConntrackFlags;
use super::ignored;
use crate::flags::files::read_component_config;
use crate::flags::stock_defaults::StockDefaults;
use crate::flags::{component_gates, stock_flags};

/// Forwards Service traffic to endpoints.
#[derive(Parser)]
#[command(name = "kube-proxy", version)]
pub(crate) struct KubeProxyFlags {
    /// Path to a KubeProxyConfiguration, YAML or JSON. If set, only --hostname-override, --master, --stock-defaults and -v
    /// still apply among the other flags.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Write the configuration with its defaults to this file and exit.
    #[arg(long, value_name = "FILE")]
    pub(crate) write_config_to: Option<PathBuf>,
    /// Remove the rules of an earlier run and exit.
    #[arg(long)]
    pub(crate) cleanup: bool,
    /// Exit immediately: there is no privileged initialization step.
    #[arg(long)]
    pub(crate) init_only: bool,
    /// The address of the API server, instead of the kubeconfig's.
    #[arg(long, value_name = "URL")]
    pub(crate) master: Option<String>,
    /// This node's name [default: the host name].
    #[arg(long, value_name = "NAME")]
    hostname_override: Option<String>,
    #[command(flatten)]
    stock_defaults: StockDefaults,
    /// Log verbosity: 4 and above for debug messages [default: what RUST_LOG says, or 0].
    #[arg(long, short, value_name = "LEVEL")]
    v: Option<u8>,
    #[command(flatten)]
    document: ConfigFileFlags,
}

/// The kube-proxy flags that have an equivalent in the config file.
#[derive(Args)]
struct ConfigFileFlags {
    /// The kubeconfig to reach the API server with [default: the in-cluster service account].
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// The proxy mode: nftables (in the kernel; iptables and ipvs are aliases) or userspace (through this process, unprivileged)
    /// [default: nftables].
    #[arg(long, value_name = "MODE")]
    proxy_mode: Option<String>,
    /// The pod CIDRs: Service traffic from outside them is masqueraded.
    #[arg(long, value_name = "CIDRS")]
    cluster_cidr: Vec<String>,
    /// How local traffic is detected: ClusterCIDR, NodeCIDR, BridgeInterface or InterfaceNamePrefix [default: ClusterCIDR].
    #[arg(long, value_name = "MODE")]
    detect_local_mode: Option<String>,
    /// The pods' bridge interface, for --detect-local-mode=BridgeInterface.
    #[arg(long, value_name = "NAME")]
    pod_bridge_interface: Option<String>,
    /// The name prefix of pod interfaces, for --detect-local-mode=InterfaceNamePrefix.
    #[arg(long, value_name = "NAME")]
    pod_interface_name_prefix: Option<String>,
    /// CIDRs of the node addresses that serve NodePorts, or `primary` [default: all].
    #[arg(long, value_delimiter = ',', value_name = "CIDRS")]
    nodeport_addresses: Vec<String>,
    /// This node's IP address [default: the one in its Node object].
    #[arg(long, value_name = "IP")]
    bind_address: Option<String>,
    /// Where to serve /healthz and /livez [default: 0.0.0.0:10256].
    #[arg(long, value_name = "IP:PORT")]
    healthz_bind_address: Option<String>,
    /// Where to serve /metrics, /proxyMode and /configz [default: 127.0.0.1:10249].
    #[arg(long, value_name = "IP:PORT")]
    metrics_bind_address: Option<String>,
    /// Exit if the health or metrics address cannot be bound.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    bind_address_hard_fail: Option<bool>,
    /// Masquerade all traffic to Services.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    masquerade_all: Option<bool>,
    /// The fwmark bit that marks packets for masquerading [default: 14].
    #[arg(long, value_name = "BIT")]
    iptables_masquerade_bit: Option<i32>,
    /// The minimum interval between rule syncs [default: 10ms].
    #[arg(long, value_name = "DURATION")]
    iptables_min_sync_period: Option<String>,
    /// The proxy is unhealthy when changes are pending for twice this period [default: 30s].
    #[arg(long, value_name = "DURATION")]
    iptables_sync_period: Option<String>,
    /// Feature gates, such as AllowServiceExternalIPs=false.
    #[arg(long, value_delimiter = ',', value_name = "NAME=BOOL")]
    feature_gates: Vec<String>,
    #[command(flatten)]
    conntrack: ConntrackFlags,
}

impl KubeProxyFlags {
    /// Parses the command line and warns on stderr about flags that have no effect.
    ///
    /// # Errors
    /// Returns clap's errors, including the one for `--help`.
    pub(crate) fn read() -> Result<Self, clap::Error> {
        stock_flags::read(ignored::FLAGS)
    }

    /// Returns the `tracing` log level for `-v`.
    pub(crate) fn log_level(&self) -> Option<&'static str> {
        stock_flags::level(self.v)
    }

    /// Returns the settings from `--config`, or from the flags if there is no config file.
    pub(crate) fn settings(&self) -> Result<Settings, Failure> {
        let text = match &self.config {
            Some(path) => read_component_config(path)?,
            None => self.document.to_json(),
        };
        let mut settings = Settings::from_yaml(&text)?;
        if self.stock_defaults.is_enabled {
            // The text was first parsed as it is, so that errors have the file's line numbers.
            settings = Settings::from_yaml(&self.with_stock_defaults(&text)?)?;
        }

        let configz: Value = serde_json::from_str(&settings.to_configz())?;
        let gates = match self.config {
            Some(_) => component_gates::settings_in(&configz["kubeproxy.config.k8s.io"]),
            None => self.document.feature_gates.clone(),
        };
        settings.proxy.ignores_external_ips = component_gates::proxy_ignores_external_ips(&gates)?;
        if let Some(name) = &self.hostname_override {
            let name = name.trim().to_lowercase();
            if name.is_empty() {
                return Err("empty hostname-override is invalid".into());
            }
            settings.hostname_override = Some(name);
        }
        Ok(settings)
    }

    fn with_stock_defaults(&self, text: &str) -> Result<String, Failure> {
        let mut document: Value = kube_api_values::yaml::from_str(text)?;
        // In a file, such as kubeadm's, a zero period stands for the default.
        for section in ["iptables", "nftables"] {
            if self.config.is_some()
                && matches!(document[section]["minSyncPeriod"].as_str(), Some("0" | "0s"))
            {
                document[section]["minSyncPeriod"] = Value::Null;
            }
        }

        if document["mode"] == "nftables" && document["nodePortAddresses"][0].is_null() {
            document["nodePortAddresses"] = json!(["primary"]);
        }
        self.stock_defaults.fill("kube-proxy", &mut document);
        Ok(document.to_string())
    }
}

impl ConfigFileFlags {
    /// Returns these flags as a `KubeProxyConfiguration`, so that they are validated like a config file.
    fn to_json(&self) -> String {
        // The `--iptables-*` flags apply to the nftables mode too, which has none of its own.
        let rules = json!({
            "masqueradeAll": self.masquerade_all,
            "masqueradeBit": self.iptables_masquerade_bit,
            "minSyncPeriod": self.iptables_min_sync_period,
            "syncPeriod": self.iptables_sync_period,
        });
        let cluster_cidr =
            if self.cluster_cidr.is_empty() { None } else { Some(self.cluster_cidr.join(",")) };

        let document = json!({
            "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
            "kind": "KubeProxyConfiguration",
            "clientConnection": {"kubeconfig": self.kubeconfig},
            "mode": self.proxy_mode,
            "iptables": rules,
            "nftables": rules,
            "conntrack": self.conntrack.section(),
            "clusterCIDR": cluster_cidr,
            "detectLocalMode": self.detect_local_mode,
            "detectLocal": {
                "bridgeInterface": self.pod_bridge_interface,
                "interfaceNamePrefix": self.pod_interface_name_prefix,
            },
            "bindAddress": self.bind_address,
            "healthzBindAddress": self.healthz_bind_address,
            "metricsBindAddress": self.metrics_bind_address,
            "bindAddressHardFail": self.bind_address_hard_fail,
            "nodePortAddresses": self.nodeport_addresses,
        });
        document.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::stock_defaults::fixture::{assert_matches_stock, parse};

    fn settings(args: &str) -> Result<Settings, String> {
        let args = std::iter::once("kube-proxy").chain(args.split_whitespace());
        let flags = KubeProxyFlags::try_parse_from(args).map_err(|error| error.to_string())?;
        flags.settings().map_err(|error| error.to_string())
    }

    #[test]
    fn stock_defaults_match_stock_help() {
        let config = |line: &str| parse::<KubeProxyFlags>(line).settings().unwrap().to_configz();
        assert_matches_stock::<KubeProxyFlags>(ignored::FLAGS, |flag| config(flag) == config(""));
    }

    #[test]
    fn stock_defaults_fill_only_unset_config_fields() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = "{apiVersion: kubeproxy.config.k8s.io/v1alpha1, kind: KubeProxyConfiguration, mode: nftables, \
            nftables: {minSyncPeriod: 0s}, conntrack: {maxPerCore: 0, tcpCloseWaitTimeout: 0s, tcpEstablishedTimeout: null}}";
        std::fs::write(&file, text).unwrap();

        let settings = settings(&format!("--stock-defaults --config {}", file.path().display())).unwrap();
        assert_eq!(settings.conntrack_sysctls(8), [("nf_conntrack_tcp_timeout_established", 86_400)]);
        assert_eq!(settings.proxy.min_sync_period.as_secs(), 1);
        assert!(settings.needs_node());
    }

    #[test]
    fn flags_and_config_file_give_same_settings() {
        let flags = settings("--kubeconfig /k --cluster-cidr 10.244.0.0/16,fd00::/56 --nodeport-addresses 10.0.0.0/8 --masquerade-all")
            .expect("settings");
        assert_eq!((flags.proxy.cluster_cidrs.len(), flags.proxy.masquerade_all), (2, true));
        let twice = settings("--cluster-cidr 10.244.0.0/16 --cluster-cidr fd00::/56").expect("settings");
        assert_eq!(twice.proxy.cluster_cidrs, flags.proxy.cluster_cidrs);
        let dir = tempfile::tempdir().expect("a folder");
        let file = dir.path().join("config.yaml");
        std::fs::write(&file, flags.to_yaml().expect("yaml")).expect("written");
        let read =
            settings(&format!("--config {} --hostname-override N1", file.display())).expect("settings");
        assert_eq!((read.proxy, read.kubeconfig), (flags.proxy, Some("/k".into())));
        assert_eq!(read.hostname_override.as_deref(), Some("n1"));
    }

    #[test]
    fn conntrack_sysctls_are_set_only_when_configured() {
        let tracking = |args| settings(args).expect("settings");
        assert_eq!(tracking("").conntrack_sysctls(8), []);
        assert_eq!(tracking("--conntrack-max-per-core 0 --conntrack-udp-timeout 0").conntrack_sysctls(8), []);
        let limits = tracking("--conntrack-max-per-core 100 --conntrack-min 300");
        assert_eq!([2, 8, 20_000].map(|cores| limits.conntrack_sysctls(cores)[0].1), [300, 800, 1 << 20]);
        let dir = tempfile::tempdir().expect("a folder");
        crate::binaries::kube_proxy::conntrack::set_sysctls(
            &tracking("--conntrack-udp-timeout 1h0m5s"),
            dir.path(),
        );
        assert_eq!(std::fs::read(dir.path().join("nf_conntrack_udp_timeout")).expect("set"), b"3605");
    }

    #[test]
    fn invalid_proxy_flags_are_rejected() {
        assert!(settings("--proxy-mode fast").expect_err("no such mode").contains("ProxyMode"));
        assert!(settings("--iptables-masquerade-bit 32").is_err());
        assert!(
            settings("--detect-local-mode BridgeInterface")
                .expect_err("which one?")
                .contains("must not be empty")
        );
        assert!(settings("--detect-local-mode BridgeInterface --pod-bridge-interface cbr0").is_ok());
        stock_flags::command::<KubeProxyFlags>(ignored::FLAGS).debug_assert();
    }
}
