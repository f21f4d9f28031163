//! The cluster that `cluster plan` simulates.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use kube_cluster_compose::{Failure, explained};
use kube_cluster_programs::{client, reach};
use kube_sched::framework::Registry;
use kube_sched::simulation::Objects;
use kube_sched::{Settings, Simulation};
use kube_shared_base::memory_limit;

use super::caveats::Caveats;
use super::controllers::Controllers;
use super::version::{Version, parse_minor};
use crate::check::files;
use crate::cli::cluster::command::console::load_kubeconfig;

const LIST_TIMEOUT: Duration = Duration::from_secs(600);
/// The limit for one dump, in bytes. Only a compact copy of its objects outlasts it.
const MAX_FILE_BYTES: u64 = 2 << 30;

#[derive(Args, Debug)]
pub(super) struct InputFlags {
    /// Read the cluster from a dump or from manifests, and contact no server; `-` reads standard input. May be repeated.
    #[arg(long, value_name = "FILE")]
    from: Vec<PathBuf>,
    /// Add these manifests to the simulated cluster first, such as new nodes or workloads. May be repeated.
    #[arg(long, value_name = "FILE")]
    add: Vec<PathBuf>,
    /// Path to the kubeconfig file [default: as kubectl finds it, or else that of this machine's cluster].
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Name of the kubeconfig context to use [default: the current one].
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// The namespace of objects that name none [default: that of the context, or `default` with --from].
    #[arg(long, short, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    namespace: Option<String>,
    /// The cluster's Kubernetes version [default: that of the server, or of the newest kubelet in a dump].
    #[arg(long, value_name = "VERSION", value_parser = parse_minor)]
    emulated_version: Option<u32>,
    /// The cluster's KubeSchedulerConfiguration [default: the default profile].
    #[arg(long, value_name = "FILE")]
    scheduler_config: Option<PathBuf>,
}

/// The objects of a cluster, and the namespace of its user.
#[derive(Debug, Default)]
pub(super) struct Cluster {
    pub(super) objects: Objects,
    pub(super) namespace: Option<String>,
}

impl Cluster {
    pub(super) fn read_manifests(&self, path: &Path) -> Result<Objects, Failure> {
        let mut manifests = Objects::default();
        self.namespace.iter().for_each(|namespace| manifests.set_default_namespace(namespace));
        read(path, &mut manifests)?;
        Ok(manifests)
    }
}

impl InputFlags {
    /// Returns the objects of the live cluster, or none with `--from`.
    pub(super) async fn list_live(&self) -> Result<Cluster, Failure> {
        if !self.from.is_empty() {
            if self.kubeconfig.is_some() || self.context.is_some() {
                return Err(
                    "--from replaces the live cluster: use --add with --kubeconfig or --context".into()
                );
            }
            return Ok(Cluster::default());
        }

        let mut kubeconfig = load_kubeconfig(self.kubeconfig.as_deref())?;
        kubeconfig.current_context = self.context.clone().or(kubeconfig.current_context);
        let config = client::config(kubeconfig).await?;
        let namespace = Some(config.default_namespace.clone());
        let client = reach::client(config)?;
        let listed = tokio::time::timeout(LIST_TIMEOUT, Objects::list(&client)).await;
        let objects = listed.map_err(|_| "timed out listing the objects of the cluster")??;
        Ok(Cluster { objects, namespace })
    }

    /// Reads the dumps and then the added manifests. Returns the cluster's version, and what the dumps leave open.
    pub(super) fn read_files(&self, cluster: &mut Cluster) -> Result<(Version, Caveats), Failure> {
        cluster.namespace = self.namespace.clone().or(cluster.namespace.take());
        cluster.namespace.iter().for_each(|namespace| cluster.objects.set_default_namespace(namespace));
        self.from.iter().try_for_each(|path| read(path, &mut cluster.objects))?;

        let mut caveats = Caveats::default();
        let version = Version::find(self.emulated_version, &cluster.objects, &mut caveats);
        cluster.objects.set_minor_version(version.minor);
        if !self.from.is_empty() {
            caveats.check_dump(&cluster.objects);
        }

        for path in &self.add {
            let manifests = cluster.read_manifests(path)?;
            cluster.objects.apply(manifests).map_err(|error| in_file(path, &error))?;
        }
        Ok((version, caveats))
    }

    pub(super) fn load(&self, objects: Objects, version: Version) -> Result<Simulation, Failure> {
        let simulation = Controllers::simulate(objects, version)?;
        if simulation.snapshot().node_count() == 0 {
            return Err("the cluster has no nodes".into());
        }

        let Some(path) = &self.scheduler_config else { return Ok(simulation) };
        let text = kube_shared_base::text::read(path).map_err(|error| in_file(path, &error))?;
        let settings =
            Settings::from_yaml(&text, &Registry::default()).map_err(|error| in_file(path, &error))?;
        if !settings.extenders.is_empty() {
            return Err(format!("{}: extenders cannot be simulated", path.display()).into());
        }
        Ok(simulation.with_profiles(&settings.scheduler.profiles))
    }
}

/// Reads a file, or the YAML and JSON files below a directory, except hidden ones.
pub(super) fn read(path: &Path, objects: &mut Objects) -> Result<(), Failure> {
    let files = files::find(path).map_err(|error| in_file(path, &error))?;
    files.iter().try_for_each(|file| read_file(file, objects))
}

fn read_file(path: &Path, objects: &mut Objects) -> Result<(), Failure> {
    // Decoding the text copies it.
    let limit = MAX_FILE_BYTES.min(memory_limit() / 2);
    let contents = files::contents(path, limit).map_err(|error| in_file(path, &error))?;
    objects.read(contents).map_err(|error| in_file(path, &error))
}

fn in_file(path: &Path, error: &(dyn std::error::Error + 'static)) -> Failure {
    format!("{}: {}", path.display(), explained(error)).into()
}
