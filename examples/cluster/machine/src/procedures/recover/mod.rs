//! `cluster recover`: after etcd has lost quorum, makes a surviving node the only control plane node.

mod executor;
mod plan;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::Error;
use kube_cluster_programs::state_dir::{StateDir, holder};

use crate::components::ha::EtcdMembershipClient;
use crate::components::store::local_store;
use crate::config::MachineConfig;
use crate::host::neighbors;
use crate::procedures::report::{Report, Reporter};
use crate::state::history::DataDirState;
use crate::state::membership::ControlPlaneMembership;
use crate::state::{fence, store};
use executor::RecoverExecutor;
use plan::{LocalMemberState, RecoveryPlanInput, plan};

pub(crate) use executor::stop_static_pods;

/// Recovers from a loss of etcd quorum by making a surviving control plane node the only member.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct QuorumRecoveryProcedure {
    /// The machine's data directory.
    pub data_dir: PathBuf,
    /// Proceeds even if the other control plane nodes cannot be reached.
    pub force: bool,
    /// Reports the steps without applying them.
    pub dry_run: bool,
}

impl QuorumRecoveryProcedure {
    /// Runs the recovery.
    ///
    /// # Errors
    /// Fails if this machine is not an etcd member, the other members may have quorum, or a step fails.
    /// A refusal has the kind `NeedsForce` if `force` overrides it.
    pub async fn execute(self) -> Result<Report, Error> {
        let reporter = Reporter::logged();
        self.perform(&reporter).await?;
        Ok(reporter.finish())
    }

    pub(crate) async fn perform(self, reporter: &Reporter) -> Result<(), Failure> {
        let dir = &self.data_dir;
        neighbors::refuse_copy(dir, self.force)?;

        // Lock only an existing store, so that locking does not create a mistyped directory. A lock that cannot be
        // taken counts as a running machine, which can be recovered too.
        let lock = if self.dry_run || !store::exists(dir) { None } else { StateDir::lock(dir).ok() };
        let is_running = if self.dry_run { holder(dir).is_some() } else { lock.is_none() };
        let steps = plan(&self.observe(is_running).await?)?;
        let executor = RecoverExecutor::new(MachineConfig::stored(dir)?);

        for (step, _activity) in reporter.steps(steps, self.dry_run) {
            if let Err(error) = executor.apply(step, reporter).await {
                executor.restart_etcd_after_failure();
                return Err(error);
            }
        }
        if lock.is_some() {
            reporter.say("start this machine's `cluster` as before");
        }
        Ok(())
    }

    async fn observe(&self, is_running: bool) -> Result<RecoveryPlanInput, Failure> {
        let dir = &self.data_dir;
        // The state is read only to refuse a directory in which that fails.
        DataDirState::read(dir)?;

        let member = observe_member(dir).await?;
        let has_epoch = !fence::read_epochs(dir)?.is_empty();
        Ok(RecoveryPlanInput { member, has_epoch, is_running, force: self.force })
    }
}

async fn observe_member(dir: &Path) -> Result<LocalMemberState, Failure> {
    let Some(membership) = ControlPlaneMembership::read_etcd_member(dir)? else {
        return Ok(LocalMemberState::None);
    };
    if !membership.votes || !store::exists(dir) {
        return Ok(LocalMemberState::None);
    }
    if membership.departure.is_some() || store::refuse_removed(dir).is_err() {
        return Ok(LocalMemberState::Removed);
    }
    if local_store::has_quorum(dir).await {
        return Ok(LocalMemberState::HasQuorum);
    }

    let peers = EtcdMembershipClient::new(dir, &membership)?.probe_peers(dir).await?;
    Ok(LocalMemberState::NoQuorum(peers))
}
