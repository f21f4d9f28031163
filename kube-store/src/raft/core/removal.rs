//! Decides whether to trust peers that report this member's removal.
//!
//! A removed member receives no more log entries, so only its peers can tell it. But a member restarted with
//! `force_new_cluster` reports all others as removed, including those that still have a quorum and newer
//! writes. A report is therefore accepted only if the reporting peers leave no quorum, or if this member then
//! finds no leader for several election timeouts.

use std::collections::BTreeMap;

use super::RaftCore;

/// The number of election timeouts for which a member that was reported as removed waits for a leader.
const GRACE_ELECTION_TIMEOUTS: usize = 4;

/// Peers' reports that this member was removed from the cluster, which are neither accepted nor expired yet.
#[derive(Debug, Default)]
pub(super) struct MemberRemovalNotices {
    /// Ticks since each peer last reported that this member was removed. The key `None` is a peer that the
    /// transport did not identify.
    age: BTreeMap<Option<u64>, usize>,
    /// Ticks spent without a leader while peers report that this member was removed.
    leaderless_ticks: usize,
}

impl MemberRemovalNotices {
    pub(super) fn heard_from_leader(&mut self) {
        self.leaderless_ticks = 0;
    }
}

impl RaftCore {
    /// Records a peer's report that this member was removed.
    pub(crate) fn report_removal(&mut self, peer: Option<u64>) {
        self.removal_reports.age.insert(peer, 0);
        let voters: Vec<u64> = self.node.raft.prs().conf().voters().ids().iter().collect();
        let not_reporting =
            voters.iter().filter(|id| !self.removal_reports.age.contains_key(&Some(**id))).count();
        if !voters.is_empty() && not_reporting <= voters.len() / 2 {
            self.removal_reported = true;
        }
    }

    pub(super) fn tick_removal_reports(&mut self) {
        let grace = GRACE_ELECTION_TIMEOUTS * self.config.election_ticks;
        let is_leader = self.is_leader();
        let reports = &mut self.removal_reports;
        let removed = &self.node.store().applied.members.removed;
        reports.age.retain(|peer, age| {
            *age += 1;
            // Keep a peer's removal report for three grace periods: a leader that has lost its quorum takes
            // several election timeouts to notice, and its followers take longer.
            *age <= 3 * grace && !peer.is_some_and(|id| removed.contains(&id))
        });

        if reports.age.is_empty() || is_leader {
            reports.leaderless_ticks = 0;
        } else {
            reports.leaderless_ticks += 1;
        }
        if reports.leaderless_ticks >= grace {
            self.removal_reported = true;
        }
    }
}
