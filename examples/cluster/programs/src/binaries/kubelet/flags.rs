//! The command-line flags of the kubelet, and how they combine with the config file.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use clap::Parser;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Taint;
use kube_cluster_compose::Failure;
use kube_cluster_compose::volumes;
use kube_node::internal::network::mesh::Mode;
use kube_node::internal::settings_yaml_error;
use kube_node::{PodFilesMode, Settings};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::fields::KubeletConfigOverrides;
use super::ignored;
use crate::flags::files::{in_file, read_component_config};
use crate::flags::stock_defaults::StockDefaults;
use crate::flags::stock_flags;
use crate::node::node_role::{CniFlags, ImageFlags};
use crate::output::logging::{LogFlags, LogSetup};
use crate::system::host;

/// Runs the pods of one node.
#[derive(Parser)]
#[command(name = "kubelet", version)]
pub(crate) struct KubeletFlags {
    /// A KubeletConfiguration, YAML or JSON. Flags take precedence.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The kubeconfig for connecting to the API server. With --bootstrap-kubeconfig, it is created on the
    /// first start.
    #[arg(long, value_name = "FILE")]
    pub(crate) kubeconfig: PathBuf,
    /// A kubeconfig with a bootstrap token, used to request the kubelet's client certificate if it has none.
    #[arg(long, value_name = "FILE")]
    pub(crate) bootstrap_kubeconfig: Option<PathBuf>,
    /// Directory for requested certificates [default: ROOT_DIR/pki].
    #[arg(long, value_name = "DIR")]
    pub(crate) cert_dir: Option<PathBuf>,
    /// This node's name [default: the host name].
    #[arg(long, value_name = "NAME")]
    hostname_override: Option<String>,
    /// This node's IP addresses, the primary first [default: the source address of the default route].
    #[arg(long, value_delimiter = ',', value_name = "IPS")]
    pub(super) node_ip: Vec<IpAddr>,
    /// Labels that the node is registered with, as `name=value`.
    #[arg(long, value_delimiter = ',', value_name = "LABELS")]
    node_labels: Vec<String>,
    /// `external` taints the node until a cloud-controller-manager has initialized it.
    #[arg(long, value_parser = ["external", ""], value_name = "PROVIDER")]
    cloud_provider: Option<String>,
    /// Directory for pods, containers and images.
    #[arg(long, default_value = "/var/lib/kubelet", value_parser = host::absolute, value_name = "DIR")]
    pub(crate) root_dir: PathBuf,
    /// Simulate containers instead of running them.
    #[arg(long)]
    pub(crate) fake_runtime: bool,
    /// Directory for the volumes of `cluster`'s StorageClasses local-path and local-sized [default: no such
    /// volumes are provisioned on this node].
    #[arg(long, value_parser = host::absolute, conflicts_with = "fake_runtime", value_name = "DIR")]
    pub(crate) local_volumes: Option<PathBuf>,
    /// The cluster's pod CIDRs; traffic between them is not masqueraded.
    #[arg(long, value_delimiter = ',', value_name = "CIDRS")]
    pub(crate) cluster_cidr: Vec<IpNet>,
    /// Manage routes to pods on other nodes: auto (direct routes where they work, otherwise VXLAN), direct, vxlan,
    /// wireguard (encrypted), or none, which removes earlier routes [default: routes are not managed].
    #[arg(long, requires = "cluster_cidr", value_name = "MODE")]
    pub(crate) pod_network: Option<Mode>,
    /// A kubeconfig for --pod-network with permission to read all Nodes, which kube-proxy has and a kubelet lacks [default:
    /// --kubeconfig].
    #[arg(long, requires = "pod_network", value_name = "FILE")]
    pub(crate) pod_network_kubeconfig: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) network: CniFlags,
    #[command(flatten)]
    pub(super) stock_defaults: StockDefaults,
    /// Log verbosity: 4 and above for debug messages [default: what RUST_LOG says, or 0].
    #[arg(long, short, value_name = "LEVEL")]
    v: Option<u8>,
    #[command(flatten)]
    pub(crate) images: ImageFlags,
    #[command(flatten)]
    fields: KubeletConfigOverrides,
}

impl KubeletFlags {
    /// Parses the command line and warns on stderr about flags that have no effect.
    ///
    /// # Errors
    /// Returns clap's errors, including the one for `--help`.
    pub(crate) fn read() -> Result<Self, clap::Error> {
        stock_flags::read(ignored::FLAGS)
    }

    /// Returns the config file, or an empty configuration without one.
    pub(super) fn config_document(&self) -> Result<Value, Failure> {
        match &self.config {
            Some(path) => read_config_file(path),
            None => {
                Ok(json!({"apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration"}))
            }
        }
    }

    /// Takes the verbosity and the format out of the config file's `logging`. The flags override them.
    pub(super) fn log_setup(&self, document: &mut Value) -> LogSetup<'static> {
        let configured_verbosity = match take_logging_field::<u32>(document, "verbosity") {
            // Zero is the field's default, so it leaves the level to `RUST_LOG`.
            None | Some(0) => None,
            Some(verbosity) => Some(u8::try_from(verbosity).unwrap_or(u8::MAX)),
        };
        let level = stock_flags::level(self.v.or(configured_verbosity));

        let configured = LogFlags { log_level: None, log_format: take_logging_field(document, "format") };
        LogSetup::server(stock_flags::log_flags().or(configured)).or_level(level)
    }

    /// Returns the settings from the config file, overridden by the flags.
    pub(crate) fn settings(&self, mut document: Value) -> Result<Settings, Failure> {
        self.fields.write(&mut document);
        self.stock_defaults.fill("kubelet", &mut document);
        crate::flags::component_gates::apply_to_kubelet(&mut document)?;
        let merged = document.to_string();
        let mut settings =
            Settings::from_yaml(&merged).map_err(|error| self.with_source_line(error, &merged))?;

        // The remaining flags have no field in the config file.
        let kubelet = &mut settings.agent;
        kubelet.node_name = self.hostname_override.clone().unwrap_or_else(host::host_name);
        kubelet.node_ips = if self.node_ip.is_empty() { vec![host::node_ip()] } else { self.node_ip.clone() };

        kubelet.labels = self.node_labels.iter().map(|label| parse_label(label)).collect();
        if self.local_volumes.is_some() {
            kubelet.labels.extend(volumes::worker_labels());
        }
        if let Some(taint) = self.cloud_provider.as_deref().and_then(cloud_provider_taint) {
            kubelet.taints.push(taint);
        }

        kubelet.root_dir.clone_from(&self.root_dir);
        if document["podLogsDir"].as_str().unwrap_or_default().is_empty() {
            kubelet.log_dir = self.root_dir.join("logs");
        }
        kubelet.files = if self.fake_runtime { PodFilesMode::Skip } else { PodFilesMode::Write };
        Ok(settings)
    }

    /// Corrects the line number in the `error` of `merged`, which has the config file and the flags on a single
    /// line. The file's own line number is reported if the file alone gives the same error, and otherwise none.
    fn with_source_line(&self, error: kube_node::Error, merged: &str) -> Failure {
        let Some(merged_error) = settings_yaml_error(merged) else { return error.into() };
        let cause = merged_error.without_line();

        if let Some(path) = &self.config
            && let Ok(text) = kube_shared_base::text::read(path)
            && let Some(file_error) = settings_yaml_error(&text)
            && file_error.without_line() == cause
        {
            return file_error.into();
        }
        cause.into()
    }
}

/// Splits `name=value`. A label without `=` has an empty value.
fn parse_label(label: &str) -> (String, String) {
    let (name, value) = label.split_once('=').unwrap_or((label, ""));
    (name.to_owned(), value.to_owned())
}

/// Returns the taint for a value of `--cloud-provider`. The cloud-controller-manager removes it after initializing
/// the node.
pub fn cloud_provider_taint(provider: &str) -> Option<Taint> {
    if provider != "external" {
        return None;
    }
    Some(Taint {
        key: "node.cloudprovider.kubernetes.io/uninitialized".into(),
        value: Some("true".into()),
        effect: "NoSchedule".into(),
        time_added: None,
    })
}

/// Removes a field of `logging` if it is valid. Any other stays, to be reported as having no effect.
fn take_logging_field<T: DeserializeOwned>(document: &mut Value, name: &str) -> Option<T> {
    let logging = document.get_mut("logging")?.as_object_mut()?;
    let value = serde_json::from_value(logging.get(name)?.clone()).ok()?;
    logging.remove(name);
    Some(value)
}

pub(super) fn read_config_file(path: &Path) -> Result<Value, Failure> {
    let text = read_component_config(path)?;
    let document: Value = kube_api_values::yaml::from_str(&text).map_err(|error| in_file(path, error))?;
    if !document.is_object() {
        return Err(in_file(path, "not a KubeletConfiguration"));
    }
    Ok(document)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::flags::stock_defaults::fixture::assert_matches_stock;

    fn settings(given: &str) -> Result<Settings, String> {
        let given = ["kubelet", "--kubeconfig", "/k"].into_iter().chain(given.split_whitespace());
        let flags = KubeletFlags::try_parse_from(given).map_err(|error| error.to_string())?;
        flags
            .config_document()
            .and_then(|document| flags.settings(document))
            .map_err(|error| error.to_string())
    }

    #[test]
    fn stock_defaults_match_stock_help() {
        let defaults = format!("{:?}", settings("").unwrap());
        assert_matches_stock::<KubeletFlags>(ignored::FLAGS, |flag| {
            settings(flag).is_ok_and(|given| !given.ignored().is_empty() || format!("{given:?}") == defaults)
        });
    }

    #[test]
    fn stock_defaults_yield_to_config_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = "{apiVersion: kubelet.config.k8s.io/v1beta1, kind: KubeletConfiguration, failSwapOn: false, \
            containerRuntimeEndpoint: ''}";
        std::fs::write(&file, text).unwrap();
        assert!(settings("--stock-defaults").unwrap().agent.resource_policies.fail_swap_on);

        let settings = settings(&format!("--stock-defaults --config {}", file.path().display())).unwrap();
        assert!(!settings.agent.resource_policies.fail_swap_on);
        assert!(settings.agent.webhook_auth);
        assert_eq!(settings.agent.log_dir, Path::new("/var/log/pods"));
        assert_eq!(settings.runtime_endpoint.unwrap(), "unix:///run/containerd/containerd.sock");
    }

    #[test]
    fn kubelet_config_file_sets_log_format_and_verbosity_unless_flag_does() {
        let json = LogFlags { log_level: None, log_format: Some(crate::output::logging::LogFormat::Json) };
        for (given, level) in [("--fake-runtime", "debug"), ("--v=2", "info")] {
            let flags = KubeletFlags::try_parse_from(["kubelet", "--kubeconfig", "/k", given]).unwrap();
            let mut document = flags.config_document().unwrap();
            document["logging"] = json!({"format": "json", "verbosity": 4});
            assert_eq!(flags.log_setup(&mut document), LogSetup::server(json).or_level(Some(level)));
            assert_eq!(flags.settings(document).unwrap().ignored(), []);
        }
    }

    #[test]
    fn kubelet_flags_override_config_file() {
        let dir = tempfile::tempdir().expect("a folder");
        let file = dir.path().join("config.yaml");
        let text = "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\nport: 1\nmaxPods: 7\n\
            clusterDNS: [10.0.0.1]\nauthentication: {x509: {clientCAFile: /ca}}\nshutdownGracePeriod: 30s\n";
        std::fs::write(&file, text).expect("written");
        let given =
            format!("--config {} --port 2 --cluster-dns 10.0.0.2,10.0.0.3 --node-labels a=b", file.display());
        let settings = settings(&given).expect("settings");
        let kubelet = &settings.agent;
        assert_eq!((kubelet.kubelet_port, kubelet.max_pods, kubelet.cluster_dns.len()), (2, 7, 2));
        assert_eq!(settings.client_ca_file, Some("/ca".into()));
        assert_eq!(kubelet.shutdown_grace.total(), Duration::from_secs(30));
        assert_eq!(kubelet.labels, [("a".to_owned(), "b".to_owned())].into());
    }

    #[test]
    fn kubelet_flags_work_without_config_file() {
        let given = "--rotate-certificates --rotate-server-certificates=true --eviction-hard memory.available<1Gi \
            --eviction-soft memory.available<2Gi --eviction-soft-grace-period memory.available=1m30s --root-dir /r \
            --container-log-max-size 1000 --register-with-taints a=b:NoSchedule,c:NoExecute --cloud-provider external \
            --node-ip 10.0.0.1,fd00::1 --container-runtime-endpoint unix:///run/c.sock --cgroup-driver systemd \
            --pod-max-pids -1 --fake-runtime";
        let settings = settings(given).expect("settings");
        let kubelet = &settings.agent;
        assert!(settings.rotate_certificates && settings.rotate_server_certificates);
        assert_eq!(kubelet.eviction_hard, "memory.available<1Gi".parse().expect("thresholds"));
        assert_eq!((kubelet.container_log_max_size, kubelet.node_ips.len()), (1000, 2));
        assert_eq!((kubelet.log_dir.as_path(), kubelet.files), (Path::new("/r/logs"), PodFilesMode::Skip));
        let taints: Vec<_> = kubelet.taints.iter().map(|t| (t.key.as_str(), t.effect.as_str())).collect();
        let cloud = "node.cloudprovider.kubernetes.io/uninitialized";
        assert_eq!(taints, [("a", "NoSchedule"), ("c", "NoExecute"), (cloud, "NoSchedule")]);
    }

    #[test]
    fn invalid_kubelet_flags_are_rejected() {
        for (given, expected) in [
            ("--eviction-hard memory", "eviction threshold"),
            ("--port x", "--port"),
            ("--cpu-manager-policy static", "cpuManagerPolicy"),
            ("--cgroup-driver none", "cgroup driver"),
            ("--config /nowhere", "open /nowhere"),
            ("--config-dir /x", "--config-dir"),
        ] {
            let error = settings(given).expect_err(given);
            assert!(error.contains(expected), "{error}");
        }
        stock_flags::command::<KubeletFlags>(ignored::FLAGS).debug_assert();
    }
}
