//! The subcommands for named clusters.

mod cache;
mod create;
mod kind;
mod node;
mod output;
mod settings;

use std::ffi::{OsStr, OsString};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use kube_cluster_compose::Failure;
use kube_cluster_machine::CustomBackends;
use kube_cluster_machine::named::{Clusters, HostPorts, NamedCluster, NamedNode};
use kube_cluster_programs::host;
use kube_cluster_programs::progress::Progress;
use tokio_util::sync::CancellationToken;

use super::status::OutputFormat;
use super::{image, interruptible};

#[derive(Subcommand, Debug)]
pub(super) enum NamedCommand {
    /// Create a named cluster of real nodes on this host, and add its context to the kubeconfig. It runs in the
    /// background, and needs no root.
    Create(Box<create::CreateCommand>),
    /// List the named clusters, or the nodes of one and its addresses on this host.
    List(ListCommand),
    /// Stop a named cluster, or one of its nodes, after terminating its pods gracefully. The data is kept.
    Stop(StopCommand),
    /// Start a named cluster, or one of its nodes, with the settings in its config.yaml. Restores a lost context.
    Start(StartCommand),
    /// Delete a named cluster with its volumes and its context. The files of a --mount are kept.
    Delete(DeleteCommand),
    /// Run a shell or a command, such as `cluster backup`, in a node of a named cluster.
    Enter {
        #[command(flatten)]
        target: NodeArguments,
        /// The command and its arguments.
        #[arg(last = true, default_value = "sh")]
        command: Vec<OsString>,
    },
    /// Add a node to a running named cluster, or remove one.
    #[command(subcommand)]
    Node(node::NodeCommand),
    /// List or prune the image layers that named clusters share. They outlive the clusters.
    Cache(cache::CacheCommand),
    /// Run kind's commands on named clusters. This program also does so when it is linked as `kind`.
    Kind(Box<kind::KindCommand>),
}

#[derive(ValueEnum, Clone, Copy, Debug)]
enum HostPortsFlag {
    /// Stable ports from 62000 on 127.0.0.1.
    Uncommon,
    /// Their own ports, such as 80, at the cluster's own loopback addresses. That blocks these ports on 0.0.0.0.
    Standard,
}

#[derive(Args, Debug)]
pub(super) struct StopCommand {
    #[command(flatten)]
    target: NodeArguments,
    /// The longest grace period that a pod gets; 0 kills pods at once [default: 120].
    #[arg(long, value_name = "SECONDS")]
    max_grace_period: Option<u64>,
}

#[derive(Args, Debug)]
pub(super) struct StartCommand {
    #[command(flatten)]
    target: NodeArguments,
    /// Change the ports of the ingress and of Services on the host, from this start on.
    #[arg(long, value_enum, value_name = "PORTS")]
    host_ports: Option<HostPortsFlag>,
}

#[derive(Args, Clone, Debug)]
pub(super) struct ClustersDirFlag {
    /// The directory of named clusters [default: KUBE_CLUSTERS_DIR, or else /var/lib/kube-clusters for root and
    /// ~/.local/share/kube-clusters for others].
    #[arg(long, value_name = "DIR")]
    clusters_dir: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub(super) struct ClusterArgument {
    /// The cluster's name.
    name: String,
    #[command(flatten)]
    dir: ClustersDirFlag,
}

#[derive(Args, Debug)]
pub(super) struct NodeArguments {
    #[command(flatten)]
    cluster: ClusterArgument,
    /// One of its nodes, such as control-plane or worker2.
    node: Option<String>,
}

#[derive(Args, Debug)]
pub(super) struct DeleteCommand {
    #[command(flatten)]
    cluster: ClusterArgument,
    /// Delete the cluster even if its context cannot be removed from a kubeconfig.
    #[arg(long)]
    force: bool,
    /// Succeed if the cluster does not exist.
    #[arg(long)]
    ignore_not_found: bool,
}

#[derive(Args, Debug)]
pub(super) struct ListCommand {
    /// The cluster to show in detail.
    name: Option<String>,
    /// The output format.
    #[arg(long, short, value_enum, default_value = "text", value_name = "FORMAT")]
    output: OutputFormat,
    #[command(flatten)]
    dir: ClustersDirFlag,
}

impl NamedCommand {
    pub(super) async fn run(
        self,
        backends: CustomBackends,
        shutdown: CancellationToken,
    ) -> Result<(), Failure> {
        const HINT: &str = "see `cluster list` for the state";
        let text = match self {
            Self::Create(_) | Self::Kind(_) if !backends.is_empty() => {
                return Err("a named cluster cannot use this program's custom backends".into());
            }
            Self::Create(command) => command.run(&shutdown).await,
            Self::List(command) => interruptible(&shutdown, HINT, command.run()).await,
            Self::Stop(command) => interruptible(&shutdown, HINT, command.run()).await,
            Self::Start(command) => interruptible(&shutdown, HINT, command.run()).await,
            Self::Node(command) => interruptible(&shutdown, HINT, command.run()).await,
            Self::Cache(command) => image::in_thread(&shutdown, move || command.run()).await,
            Self::Kind(command) => return command.run(&shutdown).await,
            Self::Delete(command) => interruptible(&shutdown, HINT, command.run()).await,
            Self::Enter { target, command } => {
                return exec(&target.cluster.open()?, target.node.as_deref(), &command);
            }
        };

        Progress::new().say(&text?);
        Ok(())
    }
}

impl From<HostPortsFlag> for HostPorts {
    fn from(flag: HostPortsFlag) -> Self {
        match flag {
            HostPortsFlag::Uncommon => Self::Uncommon,
            HostPortsFlag::Standard => Self::Standard,
        }
    }
}

impl ClustersDirFlag {
    /// Returns the named cluster of the current context, and says so, if `data_dir` is the default and is not there.
    pub(super) fn announce_current_cluster(&self, data_dir: &Path) -> Option<NamedCluster> {
        // A directory that cannot be inspected may still be that of a cluster on this machine.
        if *data_dir != host::default_data_dir() || data_dir.try_exists().unwrap_or(true) {
            return None;
        }

        let cluster = self.cluster_of_context(None, None)?;
        output::notify(&format!("The current context is the named cluster {}.", cluster.name()));
        Some(cluster)
    }

    pub(super) fn clusters(&self) -> Clusters {
        if let Some(dir) = &self.clusters_dir {
            return Clusters::new(dir.clone());
        }

        match std::env::var_os("KUBE_CLUSTERS_DIR") {
            Some(dir) if !dir.is_empty() => Clusters::new(PathBuf::from(dir)),
            _ => Clusters::new(Clusters::default_dir()),
        }
    }

    fn cluster_of_context(&self, kubeconfig: Option<&Path>, context: Option<&str>) -> Option<NamedCluster> {
        // Without a home directory there is no kubeconfig, and so no context.
        let files = kubeconfigs(kubeconfig).ok()?;
        self.clusters().of_context(&files, context)
    }
}

impl ClusterArgument {
    fn open(&self) -> Result<NamedCluster, Failure> {
        Ok(self.dir.clusters().open(&self.name)?)
    }
}

impl DeleteCommand {
    async fn run(self) -> Result<String, Failure> {
        let ClusterArgument { name, dir } = &self.cluster;
        if self.ignore_not_found && !dir.clusters().contains(name) {
            return Ok(format!("there is no cluster {name}"));
        }

        let cluster = self.cluster.open()?;
        if self.force {
            for warning in cluster.force_delete().await? {
                output::warn(&warning);
            }
        } else {
            cluster.delete().await?;
        }

        if cluster.dir().exists() {
            Ok(format!("deleted {}; other files remain in {}", cluster.name(), cluster.dir().display()))
        } else {
            Ok(format!("deleted {}", cluster.name()))
        }
    }
}

impl StopCommand {
    async fn run(self) -> Result<String, Failure> {
        let mut cluster = self.target.cluster.open()?;
        if let Some(seconds) = self.max_grace_period {
            cluster = cluster.with_max_grace_period(Duration::from_secs(seconds));
        }

        let name = self.target.node.as_ref().unwrap_or(&self.target.cluster.name);
        let _activity = Progress::new().activity(format!("stopping {name}"));
        match &self.target.node {
            Some(node) => cluster.stop_node(node).await?,
            None => cluster.stop().await?,
        }
        Ok(format!("stopped {name}"))
    }
}

impl StartCommand {
    async fn run(self) -> Result<String, Failure> {
        let cluster = self.target.cluster.open()?;
        let mut is_changed = settings::reload(&cluster)?;
        if let Some(ports) = self.host_ports {
            is_changed |= cluster.set_host_ports(ports.into())?;
        }

        if is_changed && cluster.nodes().iter().any(NamedNode::is_running) {
            output::warn(
                &"the nodes that are running get the new settings after `cluster stop` and `cluster start`",
            );
        }

        let _activity = Progress::new().activity(format!("starting {}", cluster.name()));
        match &self.target.node {
            Some(node) => cluster.start_node(node).await?,
            None => cluster.start().await?,
        }
        Ok(output::details(&cluster.status().await?))
    }
}

impl ListCommand {
    async fn run(self) -> Result<String, Failure> {
        let clusters = self.dir.clusters();
        if let Some(name) = &self.name {
            let status = clusters.open(name)?.status().await?;
            return Ok(match self.output {
                OutputFormat::Text => output::details(&status),
                OutputFormat::Json => serde_json::to_string_pretty(&status)?,
            });
        }

        // The clusters are asked at the same time, so that those that do not respond share one wait.
        let clusters = clusters.list()?;
        let queries: Vec<_> = clusters
            .iter()
            .cloned()
            .map(|cluster| tokio::spawn(async move { cluster.status().await }))
            .collect();

        let mut statuses = Vec::new();
        let mut unresponsive = Vec::new();
        for (cluster, query) in clusters.iter().zip(queries) {
            match query.await? {
                Ok(status) => statuses.push(status),
                Err(error) => {
                    output::warn(&error);
                    unresponsive.push(cluster.name());
                }
            }
        }

        Ok(match self.output {
            OutputFormat::Text => output::overview(&statuses, &unresponsive),
            OutputFormat::Json => serde_json::to_string_pretty(&statuses)?,
        })
    }
}

/// Returns `file`, or else the files that kubectl merges. An entry in the first hides one of that name in the others.
fn kubeconfigs(file: Option<&Path>) -> Result<Vec<PathBuf>, Failure> {
    if let Some(file) = file {
        return Ok(vec![file.to_owned()]);
    }

    let files = super::context::kubeconfig_variable_paths();
    if files.is_empty() {
        return Ok(vec![host::absolute("~/.kube/config")?]);
    }
    Ok(files)
}

/// Returns the named cluster that a kubeconfig context leads to.
pub(super) fn of_context(kubeconfig: Option<&Path>, context: Option<&str>) -> Option<NamedCluster> {
    ClustersDirFlag { clusters_dir: None }.cluster_of_context(kubeconfig, context)
}

/// Returns the table of a named cluster's addresses on the host, if the context is that of one.
pub(super) async fn host_addresses(kubeconfig: Option<&Path>, context: Option<&str>) -> Option<String> {
    let cluster = of_context(kubeconfig, context)?;
    host_addresses_of(&cluster).await
}

/// Returns the table of a named cluster's addresses on the host, if it has any.
pub(super) async fn host_addresses_of(cluster: &NamedCluster) -> Option<String> {
    // The table only adds to the output of other commands, which work without it.
    let status = cluster.status().await.ok()?;
    output::endpoints(&status)
}

/// Replaces this process with a command in a node, by default the first that runs. Returns only on failure.
pub(super) fn exec(
    cluster: &NamedCluster,
    node: Option<&str>,
    command: &[impl AsRef<OsStr>],
) -> Result<(), Failure> {
    let node = match node {
        Some(name) => cluster.node(name)?,
        None => cluster
            .nodes()
            .into_iter()
            .find(NamedNode::is_running)
            .ok_or_else(|| format!("{0} is stopped: run `cluster start {0}`", cluster.name()))?,
    };

    let (program, arguments) = command.split_first().ok_or("no command")?;
    let error = node.command(program)?.args(arguments).exec();
    Err(error.into())
}
