//! The `cluster leave` subcommand, which removes this machine from the cluster.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use kube_cluster_compose::Failure;
use kube_cluster_machine::CustomBackends;
use kube_cluster_machine::internal::{Reporter, perform};
use kube_cluster_machine::procedure::LeaveProcedure;
use kube_cluster_programs::host;

use crate::cli::cluster::service;

/// Flags of `cluster leave`.
#[derive(Args, Clone, Debug)]
pub(super) struct LeaveFlags {
    /// The data directory that this machine joined with.
    #[arg(long, default_value_os_t = host::default_data_dir(), value_parser = host::absolute, value_name = "DIR")]
    data_dir: PathBuf,
    /// How long to wait for the drain, in seconds.
    #[arg(long, default_value_t = LeaveProcedure::default().timeout.as_secs(), value_name = "SECONDS")]
    timeout: u64,
    /// Leave even if a pod has no controller or has emptyDir data, the drain fails, or the cluster is unreachable;
    /// then remove a remaining Node with `kubectl delete node`.
    #[arg(long)]
    force: bool,
    /// Run the preflight checks and print the steps without applying them.
    #[arg(long)]
    dry_run: bool,
}

impl LeaveFlags {
    pub(super) async fn run(self, backends: CustomBackends) -> Result<(), Failure> {
        let Self { data_dir, timeout, force, dry_run } = self;

        let mut procedure = LeaveProcedure::default();
        procedure.data_dir = data_dir.clone();
        procedure.timeout = Duration::from_secs(timeout);
        procedure.force = force;
        procedure.dry_run = dry_run;
        procedure.backends = backends;

        perform::leave(procedure, async || service::uninstall_for(&data_dir).await, &Reporter::printing())
            .await
    }
}
