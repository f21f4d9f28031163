//! The `cluster create` subcommand.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use clap::Args;
use kube_cluster_compose::Failure;
use kube_cluster_machine::internal::{KindConfig, check_context};
use kube_cluster_machine::named::{
    ClusterSpec, Clusters, Mount, NamedCluster, NodeRole, PortMapping, Protocol,
};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::{host, kubeconfig};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use super::settings::SettingFlags;
use super::{ClustersDirFlag, HostPortsFlag, interruptible, kubeconfigs, output};

const DEFAULT_WORKERS: u8 = 0;
const DEFAULT_CONTROL_PLANES: u8 = 1;

#[derive(Args, Debug)]
#[command(
    after_help = "It also takes the settings of `cluster --help`, such as --gateway-api, --disable or --emulated-version."
)]
pub(in super::super) struct CreateCommand {
    /// The name of the cluster and its context: a DNS name [default: the name in --kind-config].
    #[arg(required_unless_present_any = ["kind_config", "config"])]
    name: Option<String>,
    /// The number of worker nodes.
    #[arg(long, default_value_t = DEFAULT_WORKERS, value_name = "N")]
    workers: u8,
    /// The number of control plane nodes, which also run pods.
    #[arg(long, default_value_t = DEFAULT_CONTROL_PLANES, value_name = "N")]
    control_planes: u8,
    /// Forward a port of the host, on 127.0.0.1 unless an IP is given, to a port of the first node. Repeatable.
    #[arg(long, value_parser = parse_port, value_name = "[IP:]HOST:NODE[/udp]")]
    port: Vec<PortMapping>,
    /// Mount a file or directory of the host in every node, for hostPath volumes. Repeatable.
    #[arg(long, value_parser = parse_mount, value_name = "HOST:NODE[:ro]")]
    mount: Vec<Mount>,
    /// Read the nodes and settings from kind's cluster file.
    #[arg(long, conflicts_with_all = ["workers", "control_planes"], value_name = "FILE")]
    kind_config: Option<PathBuf>,
    /// Read the settings from a config.yaml, whose keys are the names of flags, or from kind's cluster file.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The ports of the ingress and of Services on the host.
    #[arg(long, value_enum, default_value = "uncommon", value_name = "PORTS")]
    host_ports: HostPortsFlag,
    /// Let the nodes pull from a registry on this host, such as localhost:5000.
    #[arg(long, value_name = "HOST:PORT")]
    registry: Option<String>,
    /// Deploy the demo application.
    #[arg(long, conflicts_with = "no_demo")]
    demo: bool,
    /// Keep a cluster that fails to start, with its logs.
    #[arg(long)]
    retain: bool,
    /// The kubeconfig to add the context to [default: the first file in KUBECONFIG, or ~/.kube/config].
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    #[command(flatten)]
    dir: ClustersDirFlag,
    #[command(flatten)]
    settings: SettingFlags,
}

/// A cluster to create.
pub(super) struct NewCluster {
    pub(super) name: String,
    pub(super) spec: ClusterSpec,
    /// The text of its `config.yaml`.
    pub(super) config: String,
    /// The files that kubectl merges. The first gets the context.
    pub(super) kubeconfigs: Vec<PathBuf>,
    /// Whether the cluster is kept if it fails to start.
    pub(super) retain: bool,
}

/// The files that `--kind-config` and `--config` name, by their format.
struct InputFiles<'a> {
    kind: Option<&'a Path>,
    settings: Option<&'a Path>,
}

impl CreateCommand {
    /// Creates and starts the cluster, and returns the text to print.
    pub(super) async fn run(self, shutdown: &CancellationToken) -> Result<String, Failure> {
        let new = self.new_cluster()?;
        let cluster = new.create(&self.dir.clusters(), shutdown).await?;

        let details = output::details(&cluster.status().await?);
        let target = new.target_kubeconfig()?.display();
        let notice = kubeconfig::missing_kubectl_notice().unwrap_or("Try `kubectl get nodes`.");
        Ok(format!("{details}\n\nThe current context in {target} is now {}.\n{notice}", new.name))
    }

    fn new_cluster(&self) -> Result<NewCluster, Failure> {
        let files = self.input_files()?;
        let (name_in_file, mut spec) = match files.kind {
            Some(file) => {
                let config = read_kind_config(Some(file), None)?;
                (config.name, config.spec)
            }
            None => (None, ClusterSpec::new(self.control_planes.into(), self.workers.into())),
        };
        self.apply_flags(&mut spec);

        // The paths in the settings are checked against the mounts, so those must be complete by now.
        let parsed = self.settings.parse(files.settings)?;
        parsed.check_paths(&spec.nodes)?;
        let config = parsed.to_yaml();
        spec.settings = parsed.settings;

        let Some(name) = self.name.clone().or(name_in_file) else {
            return Err("the file has no name: give one after `cluster create`".into());
        };
        let kubeconfigs = kubeconfigs(self.kubeconfig.as_deref())?;
        Ok(NewCluster { name, spec, config, kubeconfigs, retain: self.retain })
    }

    fn input_files(&self) -> Result<InputFiles<'_>, Failure> {
        // `--config` takes kind's file too, as kind's own flag of that name does.
        if self.kind_config.is_none()
            && let Some(file) = self.config.as_deref()
            && !is_settings_file(file)
        {
            // clap refuses these flags beside `--kind-config`, but cannot know the format of this file.
            let sets_node_counts =
                self.control_planes != DEFAULT_CONTROL_PLANES || self.workers != DEFAULT_WORKERS;
            if sets_node_counts {
                return Err("kind's file lists the nodes: omit --workers and --control-planes".into());
            }
            return Ok(InputFiles { kind: Some(file), settings: None });
        }
        Ok(InputFiles { kind: self.kind_config.as_deref(), settings: self.config.as_deref() })
    }

    fn apply_flags(&self, spec: &mut ClusterSpec) {
        spec.demo = self.demo;
        spec.host_ports = self.host_ports.into();
        if let Some(registry) = &self.registry {
            spec.registry = Some(registry.clone());
        }

        for node in &mut spec.nodes {
            node.mounts.extend_from_slice(&self.mount);
        }
        if let Some(first) = spec.nodes.iter_mut().find(|node| node.role == NodeRole::ControlPlane) {
            first.ports.extend(&self.port);
        }
    }
}

impl NewCluster {
    /// Creates and starts the cluster. If the start fails or is interrupted, deletes it again unless it is retained.
    pub(super) async fn create(
        &self,
        clusters: &Clusters,
        shutdown: &CancellationToken,
    ) -> Result<NamedCluster, Failure> {
        let name = &self.name;
        let kubeconfig = self.target_kubeconfig()?;

        // An existing cluster is the better explanation of a taken context.
        if clusters.open(name).is_err() {
            let context = self.spec.context.as_ref().unwrap_or(name);
            for file in &self.kubeconfigs {
                check_context(file, context)?;
            }
        }
        let cluster = clusters.define(name, self.spec.clone())?;

        let _activity = Progress::new().activity(format!("creating {name}"));
        let started =
            interruptible(shutdown, "the cluster is not created", self.start(&cluster, kubeconfig)).await;
        let Err(error) = started else { return Ok(cluster) };

        // The error of the start is the one to report. A failed deletion shows in the note about what remains.
        let is_deleted = if self.retain { false } else { cluster.delete().await.is_ok() };

        // Another command may have deleted it too.
        if is_deleted || clusters.open(name).is_err() {
            return Err(error);
        }
        Err(format!("{error}\n{} remains until `cluster delete {name}`", cluster.dir().display()).into())
    }

    async fn start(&self, cluster: &NamedCluster, kubeconfig: &Path) -> Result<(), Failure> {
        kube_shared_base::file::replace(&cluster.config_file(), 0o600, self.config.as_bytes())?;
        cluster.add_context(kubeconfig)?;
        cluster.start().await?;
        Ok(())
    }

    /// Returns the kubeconfig that gets the cluster's context.
    fn target_kubeconfig(&self) -> Result<&Path, Failure> {
        let first = self.kubeconfigs.first().ok_or("no kubeconfig")?;
        Ok(first)
    }
}

/// Reads kind's file. `KUBE_KIND_IMAGE` replaces every other image.
pub(super) fn read_kind_config(file: Option<&Path>, image: Option<&str>) -> Result<KindConfig, Failure> {
    let replacement = std::env::var("KUBE_KIND_IMAGE").ok().filter(|image| !image.is_empty());
    Ok(KindConfig::read(file, replacement.as_deref().or(image))?)
}

/// Returns whether a file has settings, as opposed to being kind's file.
fn is_settings_file(file: &Path) -> bool {
    // A pipe can be read only once, and is taken for kind's file.
    if !file.is_file() {
        return false;
    }

    // So is a file that cannot be read or parsed, whose error the reader of kind's file then reports.
    let Ok(text) = kube_shared_base::text::read(file) else { return false };
    let Ok(document) = kube_api_values::yaml::from_str::<Value>(&text) else { return false };
    document.get("kind").is_none() && document.get("apiVersion").is_none()
}

/// Parses `[IP:]HOST:NODE[/udp]`. The error is the message that clap shows.
fn parse_port(text: &str) -> Result<PortMapping, &'static str> {
    const EXPECTED: &str = "expected ports such as 8080:80, 0.0.0.0:8080:80 or 5353:30053/udp";

    let (ports, protocol) = match text.split_once('/') {
        None => (text, Protocol::Tcp),
        Some((ports, "tcp")) => (ports, Protocol::Tcp),
        Some((ports, "udp")) => (ports, Protocol::Udp),
        Some(_) => return Err(EXPECTED),
    };

    let (host, node_port) = ports.rsplit_once(':').ok_or(EXPECTED)?;
    let host_address = match host.parse::<u16>() {
        Ok(port) => SocketAddr::from((Ipv4Addr::LOCALHOST, port)),
        Err(_) => host.parse().map_err(|_| EXPECTED)?,
    };
    let node_port = node_port.parse().map_err(|_| EXPECTED)?;

    let mut mapping = PortMapping::new(host_address, node_port);
    mapping.protocol = protocol;
    Ok(mapping)
}

/// Parses `HOST:NODE[:ro]`.
fn parse_mount(text: &str) -> Result<Mount, Failure> {
    let parts: Vec<&str> = text.split(':').collect();
    let ([source, target] | [source, target, "rw" | "ro"]) = parts[..] else {
        return Err("expected paths such as ./src:/src or ./src:/src:ro".into());
    };

    let mut mount = Mount::new(host::absolute(source)?, target);
    mount.read_only = matches!(parts[..], [_, _, "ro"]);
    Ok(mount)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_mapping_is_on_loopback_unless_it_has_an_ip() {
        let parse = |text| {
            parse_port(text).map(|port| format!("{} {} {:?}", port.host, port.node_port, port.protocol))
        };
        assert_eq!(parse("8080:80").unwrap(), "127.0.0.1:8080 80 Tcp");
        assert_eq!(parse("[::1]:53:30053/udp").unwrap(), "[::1]:53 30053 Udp");
        for invalid in ["80", "70000:80", "80:80/sctp", "host:80:80"] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
