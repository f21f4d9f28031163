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
    dir: DataDirFlag,
    /// With --dry-run, all flags of the next start [default: those of the running process].
    #[arg(last = true, requires = "dry_run", conflicts_with_all = ["retry", "abort"], value_name = "FLAGS")]
    flags: Vec<String>,
}

impl RolloutCommand {
    pub(super) async fn run(self, backends: CustomBackends) -> Result<(), Failure> {
        let action = if self.dry_run {
            RolloutAction::DryRun
        } else if self.retry {
            RolloutAction::Retry
        } else if self.abort {
            RolloutAction::Abort
        } else {
            RolloutAction::Follow
        };

        // Only a dry run uses more of the configuration than its data directory.
        let mut config = if self.dry_run {
            StartArguments::in_data_dir(self.flags, self.dir.data_dir).config()?
        } else {
            MachineConfig::new(self.dir.data_dir)
        };
        config.backends = backends;

        RolloutProcedure::new(config, action).perform(&Reporter::printing()).await
    }
}
