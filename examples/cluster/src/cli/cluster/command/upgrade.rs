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
    dir: DataDirFlag,
}

impl UpgradeCommand {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let mut procedure = UpgradeProcedure::new(self.dir.data_dir);
        procedure.dry_run = self.dry_run;
        procedure.force = self.force;
        procedure.timeout = self.timeout;

        perform::upgrade(procedure, &Reporter::printing()).await
    }
}

/// Parses a duration of at least one second. The error is the message that clap shows.
fn parse_timeout(text: &str) -> Result<Duration, &'static str> {
    match text.parse::<SignedDuration>() {
        Ok(timeout) if timeout.as_secs() > 0 => Ok(timeout.unsigned_abs()),
        _ => Err("expected a duration such as 90s or 10m"),
    }
}
