//! The `cluster rollout` subcommand.

use clap::Args;
use kube_cluster_compose::Failure;
use kube_cluster_machine::internal::{Reporter, RolloutAction, RolloutProcedure};
use kube_cluster_machine::{CustomBackends, MachineConfig};

use super::DataDirFlag;
use super::config::StartArguments;

#[derive(Args, Debug)]
pub(super) struct RolloutCommand {
    /// Check this machine's configuration against all Nodes, and print the steps that would follow its restart.
    #[arg(long, group = "action")]
    dry_run: bool,
    /// Try this machine's rejected settings again.
    #[arg(long, group = "action")]
    retry: bool,
    /// Stop the rollout. Settings are reverted, and binaries stay.
    #[arg(long, group = "action")]
    abort: bool,
    #[command(flatten)]
    of: DataDirFlag,
    /// With --dry-run, all flags of the next start [default: those of the running process].
    #[arg(last = true, requires = "dry_run", conflicts_with_all = ["retry", "abort"], value_name = "FLAGS")]
    flags: Vec<String>,
}

impl RolloutCommand {
    pub(super) async fn run(self, backends: CustomBackends) -> Result<(), Failure> {
        let action = match self {
            Self { dry_run: true, .. } => RolloutAction::DryRun,
            Self { retry: true, .. } => RolloutAction::Retry,
            Self { abort: true, .. } => RolloutAction::Abort,
            _ => RolloutAction::Follow,
        };

        let config = match action {
            RolloutAction::DryRun => StartArguments::in_data_dir(self.flags, self.of.data_dir).config()?,
            _ => MachineConfig::new(self.of.data_dir),
        };
        RolloutProcedure::new(assign!(config; backends), action).perform(&Reporter::printing()).await
    }
}
