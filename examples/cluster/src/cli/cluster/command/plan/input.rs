//! The flags that describe the cluster of `cluster plan`.

use std::path::{Path, PathBuf};

use clap::Args;
use kube_cluster_compose::{Failure, explained};
use kube_cluster_programs::{client, reach};
use kube_sched::Settings;
use kube_sched::framework::{Profile, Registry};

use crate::cli::cluster::command::context::load_kubeconfig;
use crate::plan::{Planner, Source};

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

impl InputFlags {
    pub(super) async fn planner(&self) -> Result<Planner, Failure> {
        let mut planner = self.connect().await?;
        planner.add = self.add.iter().map(Source::path).collect();
        planner.emulated_version = self.emulated_version;
        if let Some(namespace) = &self.namespace {
            planner.namespace.clone_from(namespace);
        }
        if let Some(path) = &self.scheduler_config {
            planner.profiles =
                read_profiles(path).map_err(|error| format!("{}: {}", path.display(), explained(&*error)))?;
        }
        Ok(planner)
    }

    async fn connect(&self) -> Result<Planner, Failure> {
        if self.from.is_empty() {
            let kubeconfig = load_kubeconfig(self.kubeconfig.as_deref(), self.context.as_deref())?;
            let config = client::config(kubeconfig).await?;
            return Ok(Planner::live(reach::client(config)?));
        }

        if self.kubeconfig.is_some() || self.context.is_some() {
            return Err("--from replaces the live cluster: use --add with --kubeconfig or --context".into());
        }
        Ok(Planner::from_dumps(self.from.iter().map(Source::path)))
    }
}

fn read_profiles(path: &Path) -> Result<Vec<Profile>, Failure> {
    let settings = Settings::from_yaml(&kube_shared_base::text::read(path)?, &Registry::default())?;
    if !settings.extenders.is_empty() {
        return Err("extenders cannot be simulated".into());
    }
    Ok(settings.scheduler.profiles)
}

/// Parses the minor version of `1.35`, `v1.35.2` and the like. The error is the message that clap shows.
fn parse_minor(text: &str) -> Result<u32, &'static str> {
    const EXPECTED: &str = "expected a version such as 1.35";

    let rest = text.trim_start_matches('v').strip_prefix("1.").ok_or(EXPECTED)?;
    let minor = rest.split_once('.').map_or(rest, |(minor, _patch)| minor);
    minor.parse().map_err(|_| EXPECTED)
}
