//! The `cluster raise-version` subcommand, which raises the cluster's Kubernetes version.

use clap::Args;
use kube_api::Level;
use kube_cluster_compose::Failure;
use kube_cluster_machine::procedure::RaiseVersion;
use kube_cluster_programs::binaries::kube_apiserver::emulated_version;

use super::DataDirFlag;

#[derive(Args, Debug)]
pub(super) struct RaiseVersionCommand {
    /// The Kubernetes version: 1.36 or 1.37.
    #[arg(value_parser = emulated_version, value_name = "VERSION")]
    version: Level,
    /// Only check that it can be raised, and print the steps.
    #[arg(long)]
    dry_run: bool,
    /// Go on although a control plane node is down, or runs another build.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    of: DataDirFlag,
}

impl RaiseVersionCommand {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let Self { version, dry_run, force, of } = self;
        assign!(RaiseVersion::new(of.data_dir, version); dry_run, force).run().await
    }
}
