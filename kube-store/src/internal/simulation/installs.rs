//! Injects crashes during snapshot installs.

use super::disk::{IDENTITY_KEY, RAFT_PREFIX, TRUNCATED_POSITION_KEY};
use super::event_loop::Simulation;
use crate::raft::core::{RaftCore, RaftDriverActions};

/// The phase of a snapshot install, identified by the batch that the member was writing when it crashed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum InstallStep {
    /// Writing the marker that invalidates the store's records.
    Mark,
    /// Deleting the old records.
    Clear,
    /// Writing the snapshot's records.
    Fill,
    /// Finishing the install: deleting the marker and writing the new applied index.
    Swap,
    /// Deleting the records left by an interrupted install.
    Litter,
}

impl InstallStep {
    #[cfg(test)]
    pub(super) const ALL: [Self; 5] = [Self::Mark, Self::Clear, Self::Fill, Self::Swap, Self::Litter];

    /// Returns the install phase that a batch belongs to, or `None` if it is not part of a snapshot install.
    fn from_work(core: &RaftCore, work: &RaftDriverActions) -> Option<Self> {
        if work.replaced {
            return Some(Self::Swap);
        }

        // Every batch outside a snapshot install writes the applied index, so a batch without a put is part of one.
        let puts: Vec<&[u8]> =
            work.batch.iter().filter(|(_, value)| value.is_some()).map(|(key, _)| key).collect();
        let Some(first_put) = puts.first() else {
            return Some(if core.is_installing() { Self::Clear } else { Self::Litter });
        };

        // The last batch of the cleanup after an interrupted snapshot install writes a new member's initial
        // state, without the cluster and member IDs.
        if core.position().index == 0
            && puts.contains(&TRUNCATED_POSITION_KEY)
            && !puts.contains(&IDENTITY_KEY)
        {
            return Some(Self::Litter);
        }

        if !core.is_installing() {
            return None;
        }
        Some(if first_put.starts_with(RAFT_PREFIX) { Self::Mark } else { Self::Fill })
    }
}

impl Simulation {
    /// Decides whether to crash a member during this write of a snapshot installation, and counts the
    /// interrupted step.
    pub(super) fn should_interrupt_install(&mut self, id: u64, work: &RaftDriverActions) -> bool {
        if !self.settings.interrupt_snapshots || self.have_faults_ended() {
            return false;
        }
        let Some(step) = self.core(id).and_then(|core| InstallStep::from_work(core, work)) else {
            return false;
        };
        // Later phases are reached less often, so interrupt them with a higher probability.
        let one_in = match step {
            InstallStep::Mark | InstallStep::Clear => 6,
            InstallStep::Fill | InstallStep::Swap | InstallStep::Litter => 2,
        };
        if self.rng.u8(..one_in) > 0 {
            return false;
        }
        self.log(|| format!("member {id} is interrupted at {step:?} of a snapshot"));
        *self.report.interrupted.entry(step).or_default() += 1;
        let joined_later = id > self.settings.members;
        if joined_later {
            self.report.interrupted_joins += 1;
        }
        true
    }
}
