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

#[derive(Args, Debug)]
#[command(
    after_help = "It also takes the settings of `cluster --help`, such as --gateway-api, --disable or --emulated-version."
)]
pub(in super::super) struct CreateCommand {
    /// The name of the cluster and its context: a DNS name [default: the name in --kind-config].
    #[arg(required_unless_present_any = ["kind_config", "config"])]
    name: Option<String>,
    /// The number of worker nodes.
    #[arg(long, default_value_t = 0, value_name = "N")]
    workers: u8,
    /// The number of control plane nodes, which also run pods.
    #[arg(long, default_value_t = 1, value_name = "N")]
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
    pub(super) retain: bool,
}

impl CreateCommand {
    pub(super) async fn run(self, shutdown: &CancellationToken) -> Result<String, Failure> {
        let new = self.describe()?;
        let cluster = new.create(&self.dir.clusters(), shutdown).await?;

        let details = output::details(&cluster.status().await?);
        let target = new.kubeconfigs.first().ok_or("no kubeconfig")?.display();
        let notice = kubeconfig::missing_kubectl_notice().unwrap_or("Try `kubectl get nodes`.");
        Ok(format!("{details}\n\nThe current context in {target} is now {}.\n{notice}", new.name))
    }

    fn describe(&self) -> Result<NewCluster, Failure> {
        let (kind_file, settings_file) = self.files()?;
        let (name, mut spec) = match kind_file.map(|file| read_kind_config(Some(file), None)).transpose()? {
            Some(KindConfig { name, spec, .. }) => (name, spec),
            None => (None, ClusterSpec::new(self.control_planes.into(), self.workers.into())),
        };

        spec.demo = self.demo;
        spec.host_ports = self.host_ports.into();
        spec.registry = self.registry.clone().or(spec.registry);
        spec.nodes.iter_mut().for_each(|node| node.mounts.extend_from_slice(&self.mount));
        if let Some(first) = spec.nodes.iter_mut().find(|node| node.role == NodeRole::ControlPlane) {
            first.ports.extend(&self.port);
        }

        let parsed = self.settings.parse(settings_file)?;
        parsed.check_paths(&spec.nodes)?;
        let config = parsed.to_yaml();
        spec.settings = parsed.settings;

        let name =
            self.name.clone().or(name).ok_or("the file has no name: give one after `cluster create`")?;
        Ok(NewCluster {
            name,
            spec,
            config,
            kubeconfigs: kubeconfigs(self.kubeconfig.as_deref())?,
            retain: self.retain,
        })
    }

    /// Returns kind's file and the file with settings.
    fn files(&self) -> Result<(Option<&Path>, Option<&Path>), Failure> {
        match self.config.as_deref() {
            Some(file) if self.kind_config.is_none() && !is_settings_file(file) => {
                if (self.control_planes, self.workers) != (1, 0) {
                    return Err("kind's file lists the nodes: omit --workers and --control-planes".into());
                }
                Ok((Some(file), None))
            }
            settings => Ok((self.kind_config.as_deref(), settings)),
        }
    }
}

impl NewCluster {
    pub(super) async fn create(
        &self,
        clusters: &Clusters,
        shutdown: &CancellationToken,
    ) -> Result<NamedCluster, Failure> {
        let name = &self.name;
        let target = self.kubeconfigs.first().ok_or("no kubeconfig")?;

        // An existing cluster is the better explanation of a taken context.
        if clusters.open(name).is_err() {
            let context = self.spec.context.as_ref().unwrap_or(name);
            self.kubeconfigs.iter().try_for_each(|file| check_context(file, context))?;
        }
        let cluster = clusters.define(name, self.spec.clone())?;

        let _activity = Progress::new().activity(format!("creating {name}"));
        let start = async {
            kube_shared_base::file::replace(&cluster.config_file(), 0o600, self.config.as_bytes())?;
            cluster.add_context(target)?;
            Ok(cluster.start().await?)
        };
        let Err(error) = interruptible(shutdown, "the cluster is not created", start).await else {
            return Ok(cluster);
        };

        let is_left = self.retain || cluster.delete().await.is_err();
        // Another command may have deleted it.
        if is_left && clusters.open(name).is_ok() {
            return Err(format!(
                "{error}\n{} remains until `cluster delete {name}`",
                cluster.dir().display()
            )
            .into());
        }
        Err(error)
    }
}

/// Reads kind's file. `KUBE_KIND_IMAGE` replaces every other image.
pub(super) fn read_kind_config(file: Option<&Path>, image: Option<&str>) -> Result<KindConfig, Failure> {
    let replacement = std::env::var("KUBE_KIND_IMAGE").ok().filter(|image| !image.is_empty());
    Ok(KindConfig::read(file, replacement.as_deref().or(image))?)
}

/// A pipe can be read only once, and is taken for kind's file.
fn is_settings_file(file: &Path) -> bool {
    let text = file.is_file().then(|| kube_shared_base::text::read(file).ok()).flatten();
    let document = text.and_then(|text| kube_api_values::yaml::from_str::<Value>(&text).ok());
    document.is_some_and(|document| document.get("kind").is_none() && document.get("apiVersion").is_none())
}

fn parse_port(text: &str) -> Result<PortMapping, &'static str> {
    const EXPECTED: &str = "expected ports such as 8080:80, 0.0.0.0:8080:80 or 5353:30053/udp";
    let (ports, protocol) = match text.split_once('/').unwrap_or((text, "tcp")) {
        (ports, "tcp") => (ports, Protocol::Tcp),
        (ports, "udp") => (ports, Protocol::Udp),
        _ => return Err(EXPECTED),
    };

    let (host, node) = ports.rsplit_once(':').ok_or(EXPECTED)?;
    let on_loopback = host.parse().map(|port: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    let host = on_loopback.or_else(|_| host.parse()).map_err(|_| EXPECTED)?;
    Ok(assign!(PortMapping::new(host, node.parse().map_err(|_| EXPECTED)?); protocol))
}

fn parse_mount(text: &str) -> Result<Mount, Failure> {
    let (source, target, read_only) = match Vec::from_iter(text.split(':'))[..] {
        [source, target] | [source, target, "rw"] => (source, target, false),
        [source, target, "ro"] => (source, target, true),
        _ => return Err("expected paths such as ./src:/src or ./src:/src:ro".into()),
    };
    Ok(assign!(Mount::new(host::absolute(source)?, target); read_only))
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
