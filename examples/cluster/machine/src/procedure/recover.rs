//! `cluster recover`: the surviving machine of a control plane becomes the whole of it.

mod executor;
mod plan;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

use kube_cluster_compose::Failure;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::state_dir::{StateDir, holder};

use super::plan::execute;
use crate::ha::{EtcdMembers, Membership};
use crate::maintenance::state::State;
use crate::maintenance::store;
use crate::{MachineConfig, fence, maintenance};
use executor::Executor;
use plan::{Facts, Member, plan};

pub(super) use executor::stop_static_pods;

/// Makes a surviving control plane node the only one.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Recover {
    /// The machine's data directory.
    pub data_dir: PathBuf,
    /// Go on although the other control plane nodes cannot be asked.
    pub force: bool,
    /// Only print the steps.
    pub dry_run: bool,
}

impl Recover {
    /// Runs the procedure.
    ///
    /// # Errors
    /// If this machine is no etcd member, the others may have a quorum, or a step fails.
    pub async fn run(self) -> Result<(), Failure> {
        let dir = &self.data_dir;
        // A mistyped directory is not created by locking it.
        let lock = if self.dry_run || !store::exists(dir) { None } else { StateDir::open(dir).ok() };
        let is_running = if self.dry_run { holder(dir).is_some() } else { lock.is_none() };
        let steps = plan(&self.observe(is_running).await?)?;
        let executor = Executor::new(MachineConfig::stored(dir)?);
        let outcome = execute(steps, self.dry_run, async |step| executor.apply(step).await).await;
        outcome.inspect_err(|_| executor.restart_etcd_after_failure())?;
        if lock.is_some() {
            Progress::new().say("start this machine's `cluster` as before");
        }
        Ok(())
    }

    async fn observe(&self, is_running: bool) -> Result<Facts, Failure> {
        let dir = &self.data_dir;
        State::read(dir)?;
        let member = match Membership::read(dir)?.filter(|membership| membership.votes && store::exists(dir))
        {
            None => Member::None,
            Some(own) if own.departure.is_some() || maintenance::refuse_removed(dir).is_err() => {
                Member::Removed
            }
            Some(_) if store::has_quorum(dir).await => Member::HasQuorum,
            Some(membership) => Member::NoQuorum(EtcdMembers::new(dir, &membership)?.survey(dir).await?),
        };
        let has_epoch = !fence::read_epochs(dir)?.is_empty();
        Ok(Facts { member, has_epoch, is_running, force: self.force })
    }
}
