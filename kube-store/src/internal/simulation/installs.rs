//! Injects crashes during snapshot installs.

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
        let puts: Vec<&[u8]> =
            work.batch.iter().filter(|(_, value)| value.is_some()).map(|(key, _)| key).collect();
        let has = |key: &[u8]| puts.contains(&key);
        // Every batch outside a snapshot install writes the applied index.
        match puts.first() {
            _ if work.replaced => Some(Self::Swap),
            None if core.is_installing() => Some(Self::Clear),
            None => Some(Self::Litter),
            // The last batch of the cleanup after an interrupted snapshot install writes a new member's
            // initial state, without the cluster and member IDs.
            _ if core.position().index == 0 && has(b"rt") && !has(b"ri") => Some(Self::Litter),
            _ if !core.is_installing() => None,
            Some(key) if key.starts_with(b"r") => Some(Self::Mark),
            Some(_) => Some(Self::Fill),
        }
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
        self.report.interrupted_joins += usize::from(id > self.settings.members);
        true
    }
}
