//! The `cluster recover` subcommand, which recovers from a permanent loss of etcd quorum.

use clap::Args;
use kube_cluster_compose::Failure;
use kube_cluster_machine::internal::{Reporter, perform};
use kube_cluster_machine::procedure::QuorumRecoveryProcedure;

use super::DataDirFlag;

#[derive(Args, Debug)]
pub(super) struct RecoverCommand {
    /// Proceed even if the other control plane nodes are unreachable, for example powered off. Use only if
    /// they are permanently lost.
    #[arg(long)]
    force: bool,
    /// Print the steps without applying them.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    dir: DataDirFlag,
}

impl RecoverCommand {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let mut procedure = QuorumRecoveryProcedure::default();
        procedure.data_dir = self.dir.data_dir;
        procedure.force = self.force;
        procedure.dry_run = self.dry_run;

        perform::recover(procedure, &Reporter::printing()).await
    }
}
