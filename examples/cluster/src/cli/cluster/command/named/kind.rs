//! `cluster kind`, which translates kind's commands to those for named clusters.

mod arguments;

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use clap::Args;
use kube_cluster_compose::Failure;
use kube_cluster_machine::named::{Clusters, NamedCluster};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::{host, kubeconfig};
use tokio_util::sync::CancellationToken;

use self::arguments::{
    Action, Create, CreateArguments, Delete, Export, Get, KubeconfigFlag, Load, LoadArguments, NameFlag,
};
use super::create::{NewCluster, read_kind_config};
use super::settings::SettingFlags;
use super::{ClustersDirFlag, interruptible, kubeconfigs, output};
use crate::cli::cluster::command::image;

/// The release of kind whose commands these are. Scripts compare it with the one that they need.
const KIND_VERSION: &str = "0.31.0";
const DEFAULT_NAME: &str = "kind";

#[derive(Args, Debug)]
#[command(version = KIND_VERSION, display_name = "kind version", args_override_self = true, mut_args = |arg| arg.global(true))]
pub(in super::super) struct KindCommand {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    name: NameFlag,
    /// Print only results and errors.
    #[arg(long, short)]
    quiet: bool,
    /// Accepted without effect. The nodes' logs are in the cluster's directory.
    #[arg(long, short, alias = "loglevel", value_name = "LEVEL")]
    verbosity: Option<String>,
    #[command(flatten)]
    dir: ClustersDirFlag,
}

/// The output of a command. As in kind, only results go to stdout.
enum Output {
    Results(Vec<String>),
    Notice(String),
}

impl KindCommand {
    pub(super) async fn run(self, shutdown: &CancellationToken) -> Result<(), Failure> {
        let clusters = self.dir.clusters();
        let name = self.name;

        let output = match self.action {
            Action::Create(Create::Cluster(arguments)) => arguments.run(&name, &clusters, shutdown).await?,
            Action::Delete(delete) => {
                interruptible(shutdown, "run it again", delete.run(&name, &clusters)).await?
            }
            Action::Get(get) => get.run(&name, &clusters)?,
            Action::Load(Load::DockerImage(load) | Load::ImageArchive(load)) => {
                return image::in_thread(shutdown, move || load.run(&name.open(&clusters)?)).await;
            }
            Action::Export(export) => export.run(&name.open(&clusters)?)?,
            Action::Version if self.quiet => Output::Results(vec![KIND_VERSION.to_owned()]),
            Action::Version => {
                Output::Results(vec![format!("kind v{KIND_VERSION} cluster/{}", env!("CARGO_PKG_VERSION"))])
            }
        };

        match output {
            Output::Results(lines) => {
                for line in lines {
                    Progress::new().say(&line);
                }
            }
            Output::Notice(text) if !self.quiet => output::notify(&text),
            Output::Notice(_) => {}
        }
        Ok(())
    }
}

impl CreateArguments {
    async fn run(
        self,
        name: &NameFlag,
        clusters: &Clusters,
        shutdown: &CancellationToken,
    ) -> Result<Output, Failure> {
        let file = non_empty(self.config).map(PathBuf::from);
        let config = read_kind_config(file.as_deref(), non_empty(self.image).as_deref())?;
        let name = name.given().or(config.name).unwrap_or_else(|| DEFAULT_NAME.to_owned());

        let mut spec = config.spec;
        spec.context = Some(context(&name));

        // Under kind, Docker creates the missing source of a mount.
        for mount in spec.nodes.iter().flat_map(|node| &node.mounts).filter(|mount| !mount.host.exists()) {
            fs::create_dir_all(&mount.host).map_err(|error| format!("{}: {error}", mount.host.display()))?;
        }

        let new = NewCluster {
            name,
            spec,
            config: SettingFlags::default().parse(None)?.to_yaml(),
            kubeconfigs: self.kubeconfig.files()?,
            retain: self.retain == Some(true),
        };
        let cluster = new.create(clusters, shutdown).await?;

        let details = output::details(&cluster.status().await?);
        Ok(Output::Notice(format!("{details}\n\nThe current context is now {}.", context(&new.name))))
    }
}

impl Delete {
    async fn run(self, name: &NameFlag, clusters: &Clusters) -> Result<Output, Failure> {
        // `--kubeconfig` is ignored, because a cluster remembers the kubeconfigs that have its context.
        let mut selected = made_by_kind(clusters)?;
        selected.retain(|cluster| match &self {
            Self::Cluster { .. } => cluster.name() == name.or_default(),
            Self::Clusters { names, all, .. } => *all || names.iter().any(|name| name == cluster.name()),
        });

        for cluster in &selected {
            for warning in cluster.force_delete().await? {
                output::warn(&warning);
            }
        }

        let names: Vec<&str> = selected.iter().map(NamedCluster::name).collect();
        Ok(Output::Notice(format!("Deleted clusters: {names:?}")))
    }
}

impl Get {
    fn run(self, name: &NameFlag, clusters: &Clusters) -> Result<Output, Failure> {
        let mut selected = made_by_kind(clusters)?;
        let lines: Vec<String> = match self {
            Self::Clusters => selected.iter().map(|cluster| cluster.name().to_owned()).collect(),
            Self::Nodes { all_clusters } => {
                if !all_clusters {
                    selected.retain(|cluster| cluster.name() == name.or_default());
                }
                selected.iter().flat_map(NamedCluster::nodes).map(|node| node.name().to_owned()).collect()
            }
            Self::Kubeconfig { internal } => {
                let cluster = name.open(clusters)?;
                let mut text = cluster.export_kubeconfig()?;
                if internal {
                    text = with_internal_server(&text, &cluster)?;
                }
                vec![text.trim_end().to_owned()]
            }
        };

        if lines.is_empty() {
            return Ok(Output::Notice("No kind clusters found.".to_owned()));
        }
        Ok(Output::Results(lines))
    }
}

impl LoadArguments {
    fn run(self, cluster: &NamedCluster) -> Result<(), Failure> {
        let nodes = if self.nodes.is_empty() {
            cluster.nodes()
        } else {
            self.nodes.iter().map(|name| cluster.node(name)).collect::<Result<Vec<_>, _>>()?
        };

        for source in &self.sources {
            image::load_into(cluster, nodes.clone(), source)?;
        }
        Ok(())
    }
}

impl Export {
    fn run(self, cluster: &NamedCluster) -> Result<Output, Failure> {
        match self {
            Self::Kubeconfig { internal, kubeconfig } => {
                let file = kubeconfig.files()?.into_iter().next().ok_or("no kubeconfig")?;
                cluster.add_context(&file)?;
                if internal {
                    kubeconfig::edit(&file, |text| with_internal_server(text, cluster).map(Some))?;
                }
                Ok(Output::Notice(format!("The current context is now {}.", context(cluster.name()))))
            }
            Self::Logs { dir } => {
                let dir = dir.unwrap_or_else(|| std::env::temp_dir().join(uuid::Uuid::new_v4().to_string()));
                export_logs(cluster, &dir).map_err(|error| format!("{}: {error}", dir.display()))?;
                Ok(Output::Results(vec![dir.display().to_string()]))
            }
        }
    }
}

impl NameFlag {
    fn given(&self) -> Option<String> {
        non_empty(self.name.clone()).or_else(|| non_empty(std::env::var("KIND_CLUSTER_NAME").ok()))
    }

    fn or_default(&self) -> String {
        self.given().unwrap_or_else(|| DEFAULT_NAME.to_owned())
    }

    fn open(&self, clusters: &Clusters) -> Result<NamedCluster, Failure> {
        let name = self.or_default();
        let found = made_by_kind(clusters)?.into_iter().find(|cluster| cluster.name() == name);
        Ok(found.ok_or_else(|| format!("`kind create cluster` has made no cluster {name:?}"))?)
    }
}

impl KubeconfigFlag {
    fn files(&self) -> Result<Vec<PathBuf>, Failure> {
        match non_empty(self.kubeconfig.clone()) {
            Some(file) => kubeconfigs(Some(&host::absolute(&file)?)),
            None => kubeconfigs(None),
        }
    }
}

/// Treats an empty value as absent, because a Makefile passes one for a variable that is not set.
fn non_empty(value: Option<String>) -> Option<String> {
    value.filter(|value| !value.is_empty())
}

/// Returns the name that kind gives to a cluster's context.
fn context(name: &str) -> String {
    format!("kind-{name}")
}

/// Returns the clusters that `kind create cluster` has made, which are recognized by their context.
fn made_by_kind(clusters: &Clusters) -> Result<Vec<NamedCluster>, Failure> {
    let mut all = clusters.list()?;
    all.retain(|cluster| cluster.spec().context == Some(context(cluster.name())));
    Ok(all)
}

/// Replaces the API server's address on the host by the one that nodes and pods reach.
fn with_internal_server(kubeconfig: &str, cluster: &NamedCluster) -> Result<String, Failure> {
    // `kubeconfig` may have other clusters too, so the address is taken from one that has only this cluster.
    let exported = cluster.export_kubeconfig()?;
    let (_, host_url) = exported
        .lines()
        .find_map(|line| line.split_once("server: "))
        .ok_or("the kubeconfig has no server")?;

    let internal_url = format!("https://{}-control-plane:6443", cluster.name());
    Ok(kubeconfig.replace(&format!("{host_url}\n"), &format!("{internal_url}\n")))
}

fn export_logs(cluster: &NamedCluster, dir: &Path) -> std::io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    for node in cluster.nodes() {
        let target = dir.join(node.name());
        copy_tree(&cluster.dir().join(format!("{}.log", node.name())), &target.join("kubelet.log"))?;
        copy_tree(&node.data_dir().join("logs"), &target.join("pods"))?;
    }
    Ok(())
}

/// Copies a file or a directory. Skips symlinks, and whatever cannot be opened, since logs may be deleted meanwhile.
fn copy_tree(source: &Path, target: &Path) -> std::io::Result<()> {
    let Ok(metadata) = source.symlink_metadata() else { return Ok(()) };

    if metadata.is_dir() {
        let Ok(entries) = fs::read_dir(source) else { return Ok(()) };
        for entry in entries.flatten() {
            copy_tree(&entry.path(), &target.join(entry.file_name()))?;
        }
    } else if metadata.is_file() {
        let Ok(mut file) = fs::File::open(source) else { return Ok(()) };
        if let Some(parent) = target.parent() {
            fs::create_dir_all(parent)?;
        }
        std::io::copy(&mut file, &mut fs::File::create(target)?)?;
    }
    Ok(())
}
