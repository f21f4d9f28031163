//! `cluster leave`: removes a machine from its cluster.

mod embedded;
mod executor;
mod files;
mod lock;
mod observe;
mod plan;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::{Error, Refusal};

use crate::config::CustomBackends;
use crate::host::neighbors;
use crate::procedures::report::{Report, Reporter};
use crate::state::role::PersistedJoinState;
use crate::state::{last_runtime, volume_dirs};
use executor::LeaveExecutor;
use lock::LeaveLock;
use plan::LeavePlanInput;

pub(crate) use embedded::EmbeddedMachine;
pub(crate) use executor::{refuse_own_process, stop_process, wait_for_lock};

/// Removes a machine from its cluster: drains and deletes its Node, removes its etcd member, and reverts the
/// changes to the host. For a machine that runs in this process, use
/// [`Machine::leave_procedure`](crate::Machine::leave_procedure).
#[derive(Debug)]
#[non_exhaustive]
pub struct LeaveProcedure {
    /// The machine's data directory.
    pub data_dir: PathBuf,
    /// How long to wait for the drain. Default: 5 minutes.
    pub timeout: Duration,
    /// Leave even if a pod has no controller or has `emptyDir` data, the drain fails, or the cluster is unreachable.
    pub force: bool,
    /// Runs the checks and reports the steps without changing anything.
    pub dry_run: bool,
    /// The caller's custom backends.
    pub backends: CustomBackends,
    pub(crate) embedded: Option<EmbeddedMachine>,
}

impl Default for LeaveProcedure {
    fn default() -> Self {
        Self {
            data_dir: PathBuf::new(),
            timeout: Duration::from_secs(300),
            force: false,
            dry_run: false,
            backends: CustomBackends::default(),
            embedded: None,
        }
    }
}

impl LeaveProcedure {
    /// Removes the machine from its cluster. Disable any service that starts the machine first.
    ///
    /// # Errors
    /// Fails if the machine has not joined a cluster, if the data directory is a copy, or if the machine runs in the
    /// calling process and this is not its [`leave_procedure`](crate::Machine::leave_procedure).
    /// Fails with the kind `NeedsForce` if the cluster is unreachable, etcd would lose quorum, or
    /// `kubectl drain --ignore-daemonsets` would refuse a pod.
    pub async fn execute(self) -> Result<Report, Error> {
        if self.running_machine().is_none() {
            let hint = ", or use `Machine::leave_procedure`";
            refuse_own_process(&self.data_dir).map_err(|refusal| refusal.with_suffix(hint))?;
        }

        let reporter = Reporter::logged();
        self.perform(async || Ok(()), &reporter).await?;
        Ok(reporter.finish())
    }

    /// Returns the machine that has made this procedure, if it still runs in the data directory.
    fn running_machine(&self) -> Option<&EmbeddedMachine> {
        self.embedded.as_ref().filter(|machine| machine.runs_in(&self.data_dir))
    }

    /// `remove_service` is called while the leave marker in the data directory still blocks startup, because a service
    /// that restarted later would create a new cluster there.
    pub(crate) async fn perform(
        self,
        remove_service: impl AsyncFn() -> Result<(), Failure>,
        reporter: &Reporter,
    ) -> Result<(), Failure> {
        let records = PersistedJoinState::read(&self.data_dir)?;
        neighbors::refuse_copy(&self.data_dir, self.force)?;
        if !self.force {
            last_runtime::check_reaches_pods(&self.data_dir, &self.backends, "use --force")
                .map_err(|error| Refusal::NeedsForce(error.to_string()))?;
        }

        let (facts, lock) = self.observe_and_lock(&records).await;
        let outcome = self.apply_plan(&records, &facts, remove_service, reporter).await;
        if let Some(lock) = lock {
            lock.release().await;
        }
        outcome
    }

    /// Returns the plan's input and, for a control plane node that has a successor, the cluster's [`LeaveLock`].
    async fn observe_and_lock(&self, records: &PersistedJoinState) -> (LeavePlanInput, Option<LeaveLock>) {
        let facts = observe::observe(self, records).await;
        if self.dry_run {
            return (facts, None);
        }
        let Some(server) = facts.standing.successor() else { return (facts, None) };

        match LeaveLock::acquire(&self.data_dir, server, &facts.node, self.timeout.as_secs()).await {
            // A peer may have left before the lock was taken, so the cluster is observed again.
            Ok(lock) => (observe::observe(self, records).await, Some(lock)),
            // A store that refuses writes must not keep a forced leave from removing its member.
            Err(error) if self.force && error.is::<kube::Error>() => {
                tracing::debug!(%error, "failed to take the Lease, and leaving without it because of --force");
                (facts, None)
            }
            Err(error) => {
                let standing = facts.standing.blocked(error);
                (LeavePlanInput { standing, ..facts }, None)
            }
        }
    }

    async fn apply_plan(
        &self,
        records: &PersistedJoinState,
        facts: &LeavePlanInput,
        remove_service: impl AsyncFn() -> Result<(), Failure>,
        reporter: &Reporter,
    ) -> Result<(), Failure> {
        let steps = plan::plan(facts)?;
        report_stranded_volumes(facts, reporter);

        let mut executor = LeaveExecutor::new(self, records, facts, remove_service, reporter)?;
        executor.refuse_lost_pods(&steps).await?;
        for (step, _activity) in reporter.steps(steps, self.dry_run) {
            executor.apply(step).await?;
        }
        if !self.dry_run {
            reporter.say(&format!("{} has left {}", facts.node, executor.server()));
        }
        Ok(())
    }
}

fn report_stranded_volumes(facts: &LeavePlanInput, reporter: &Reporter) {
    let volumes = volume_dirs::volumes_on_disk(&facts.dir);
    if volumes.is_empty() {
        return;
    }

    let node = &facts.node;
    let paths: Vec<_> = volumes.iter().map(|path| path.display().to_string()).collect();
    reporter.say(&format!(
        "these volumes stay on this machine, and their pods run nowhere else until it joins again as {node}, \
         or you copy them and run `cluster volume move --from {node} --to NODE`:\n  {}",
        paths.join("\n  ")
    ));
}
