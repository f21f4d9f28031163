//! The `cluster raise-version` subcommand, which upgrades the cluster's emulated Kubernetes version.

use clap::Args;
use kube_api::Level;
use kube_cluster_compose::Failure;
use kube_cluster_machine::internal::{Reporter, perform};
use kube_cluster_machine::procedure::VersionUpgradeProcedure;
use kube_cluster_programs::binaries::kube_apiserver::emulated_version;

use super::DataDirFlag;

#[derive(Args, Debug)]
pub(super) struct RaiseVersionCommand {
    /// Kubernetes version to upgrade to: 1.36 or 1.37.
    #[arg(value_parser = emulated_version, value_name = "VERSION")]
    version: Level,
    /// Check that the upgrade is possible and print the steps without applying them.
    #[arg(long)]
    dry_run: bool,
    /// Proceed even if a control plane node is down or runs a different build of this binary.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    dir: DataDirFlag,
}

impl RaiseVersionCommand {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let mut procedure = VersionUpgradeProcedure::new(self.dir.data_dir, self.version);
        procedure.dry_run = self.dry_run;
        procedure.force = self.force;

        perform::raise_version(procedure, &Reporter::printing()).await
    }
}
