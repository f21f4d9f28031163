//! The `cluster recover` subcommand, which recovers from a permanent loss of etcd quorum.

use clap::Args;
use kube_cluster_compose::Failure;
use kube_cluster_machine::procedure::Recover;

use super::DataDirFlag;

#[derive(Args, Debug)]
pub(super) struct RecoverCommand {
    /// Go on although the other control plane nodes cannot be asked, as when they have no power. Only if they are lost for good.
    #[arg(long)]
    force: bool,
    /// Print the steps, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    of: DataDirFlag,
}

impl RecoverCommand {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let Self { force, dry_run, of: DataDirFlag { data_dir } } = self;
        assign!(Recover::default(); data_dir, force, dry_run).run().await
    }
}
