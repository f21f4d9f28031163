//! The `cluster upgrade` subcommand.

use std::time::Duration;

use clap::Args;
use jiff::SignedDuration;
use kube_cluster_compose::Failure;
use kube_cluster_machine::internal::{Reporter, perform};
use kube_cluster_machine::procedure::UpgradeProcedure;

use super::DataDirFlag;

#[derive(Args, Debug)]
pub(super) struct UpgradeCommand {
    /// Check the installed binaries and print the steps without applying them.
    #[arg(long)]
    dry_run: bool,
    /// Skip machines that are down or run a release without this command. etcd may then lose its quorum while a
    /// control plane node restarts.
    #[arg(long)]
    force: bool,
    /// How long each machine may take to return in good health.
    #[arg(long, default_value = "5m", value_parser = parse_timeout, value_name = "DURATION")]
    timeout: Duration,
    #[command(flatten)]
    of: DataDirFlag,
}

impl UpgradeCommand {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let Self { dry_run, force, timeout, of } = self;
        let procedure = assign!(UpgradeProcedure::new(of.data_dir); dry_run, force, timeout);
        perform::upgrade(procedure, &Reporter::printing()).await
    }
}

fn parse_timeout(text: &str) -> Result<Duration, &'static str> {
    let timeout = text.parse::<SignedDuration>().ok().filter(|timeout| timeout.as_secs() > 0);
    timeout.map(SignedDuration::unsigned_abs).ok_or("expected a duration such as 90s or 10m")
}
