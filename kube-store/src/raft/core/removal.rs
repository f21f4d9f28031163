//! Whether to believe peers that report this member's removal.
//!
//! A removed member is sent no more of the log, so only its peers can tell it. But a member that was forced into a cluster of its own
//! says the same of all others, also of those that still have a quorum and the newer writes. So a report counts only if those who
//! make it leave no quorum, or if this member then finds no leader for several election timeouts.

use std::collections::BTreeMap;

use super::Core;

/// For how many election timeouts a member that was reported removed looks for a leader.
const GRACE: usize = 4;

/// Reports of this member's removal that are neither accepted nor expired.
#[derive(Debug, Default)]
pub(super) struct RemovalReports {
    /// Ticks since each peer's last report; `None` is a peer that the transport did not name.
    age: BTreeMap<Option<u64>, usize>,
    /// Ticks for which there have been reports and no leader.
    leaderless: usize,
}

impl RemovalReports {
    pub(super) fn heard_from_leader(&mut self) {
        self.leaderless = 0;
    }
}

impl Core {
    /// Notes a peer's report that this member was removed.
    pub(crate) fn report_removal(&mut self, peer: Option<u64>) {
        self.removal_reports.age.insert(peer, 0);
        let voters: Vec<u64> = self.node.raft.prs().conf().voters().ids().iter().collect();
        let others = voters.iter().filter(|id| !self.removal_reports.age.contains_key(&Some(**id)));
        self.told_removed |= !voters.is_empty() && others.count() <= voters.len() / 2;
    }

    pub(super) fn tick_removal_reports(&mut self) {
        let (grace, is_leader) = (GRACE * self.config.election_ticks, self.is_leader());
        let (reports, removed) = (&mut self.removal_reports, &self.node.store().applied.members.removed);
        reports.age.retain(|peer, age| {
            *age += 1;
            // A leader without a quorum, and then its follower, take some election timeouts to notice.
            *age <= 3 * grace && !peer.is_some_and(|id| removed.contains(&id))
        });
        reports.leaderless = if reports.age.is_empty() || is_leader { 0 } else { reports.leaderless + 1 };
        self.told_removed |= reports.leaderless >= grace;
    }
}
