//! `cluster leave`: removes a machine from its cluster.

mod executor;
mod files;
mod observe;
mod plan;
#[cfg(test)]
mod tests;

use kube_cluster_compose::Failure;

use crate::config::CustomBackends;
use crate::host::neighbors;
use crate::host::refusal::Refusal;
use crate::procedures::error::Error;
use crate::procedures::report::{Report, Reporter};
use crate::state::last_runtime;
use crate::state::role::PersistedJoinState;
use executor::LeaveExecutor;

pub(crate) use executor::{refuse_own_process, stop_process};

/// Removes a machine from its cluster: drains and deletes its Node, removes its etcd member, and reverts the
/// changes to the host.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct LeaveProcedure {
    /// The machine's data directory.
    pub data_dir: std::path::PathBuf,
    /// How long to wait for the drain, in seconds.
    pub timeout: u64,
    /// Leave even if the drain fails or the cluster is unreachable.
    pub force: bool,
    /// Runs the checks and prints the steps without changing anything.
    pub dry_run: bool,
    /// The caller's custom backends.
    pub backends: CustomBackends,
}

// The closures in `backends` would take these released auto traits away.
impl std::panic::UnwindSafe for LeaveProcedure {}
impl std::panic::RefUnwindSafe for LeaveProcedure {}

impl LeaveProcedure {
    /// Removes the machine from its cluster.
    ///
    /// # Errors
    /// Fails if the machine has not joined a cluster, or the data directory is a copy.
    /// Without `force`, also fails if the cluster is
    /// unreachable or etcd would lose quorum.
    pub async fn run(self) -> Result<(), Failure> {
        self.run_with(async || Ok(())).await
    }

    /// Like [`run`](Self::run), for a machine that a service manager starts. `remove_service` is called while
    /// the leave marker in the data directory still blocks startup, because a service that restarted later
    /// would create a new cluster there.
    ///
    /// # Errors
    /// Returns the errors of `run` and of `remove_service`.
    pub async fn run_with(
        self,
        remove_service: impl AsyncFn() -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.perform(remove_service, &Reporter::printing()).await
    }

    /// Like [`run`](Self::run), but returns a report and prints nothing.
    /// Disable any service that starts the machine first.
    ///
    /// # Errors
    /// Returns [`Error::NeedsForce`] if `force` overrides the refusal, and [`Error::Refused`] if it does not.
    /// Refuses if the machine runs in the calling process: stop it first.
    pub async fn execute(self) -> Result<Report, Error> {
        refuse_own_process(&self.data_dir)?;

        let reporter = Reporter::logged();
        self.perform(async || Ok(()), &reporter).await?;
        Ok(reporter.finish())
    }

    async fn perform(
        self,
        remove_service: impl AsyncFn() -> Result<(), Failure>,
        reporter: &Reporter,
    ) -> Result<(), Failure> {
        let records = PersistedJoinState::read(&self.data_dir)?;
        neighbors::refuse_copy(&self.data_dir, self.force)?;
        if !self.force {
            last_runtime::check_reaches_pods(&self.data_dir, &self.backends, "use --force")
                .map_err(Refusal::NeedsForce)?;
        }

        let facts = observe::observe(&self, &records).await;
        let steps = plan::plan(&facts)?;

        let mut executor = LeaveExecutor::new(&self, &records, &facts, remove_service, reporter)?;
        for (step, _activity) in reporter.steps(steps, self.dry_run) {
            executor.apply(step).await?;
        }
        if !self.dry_run {
            reporter.say(&format!("{} has left {}", facts.node, executor.server()));
        }
        Ok(())
    }
}
