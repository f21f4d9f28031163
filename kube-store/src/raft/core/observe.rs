//! Hooks that let the simulation inspect a member and inject bugs into it.

use raft::prelude::{Entry, HardState};
use tokio::time::Instant;

use super::super::command::RaftCommand;
use super::super::record::LogPosition;
use super::RaftCore;
use crate::Op;
use crate::raft::mutation::Mutation;

impl RaftCore {
    /// Injects a bug into this member, to check that the simulation detects it.
    pub(crate) fn mutate(&mut self, mutation: Mutation) {
        self.mutation = Some(mutation);
        match mutation {
            Mutation::ForgetVote => self.node.raft.vote = 0,
            Mutation::LongLease => self.lease.lengthen(),
            _ => {}
        }
    }

    /// Applies the injected bug, if any, to entries that are about to be applied.
    pub(super) fn apply_mutation(&self, mut entries: Vec<Entry>) -> Vec<Entry> {
        if self.mutation == Some(Mutation::SkipRange) {
            for entry in &mut entries {
                self.skip_range(entry);
            }
        }
        entries
    }

    fn skip_range(&self, entry: &mut Entry) {
        let Ok((request, RaftCommand::Txn(mut txn))) = RaftCommand::decode(entry.data.clone()) else {
            return;
        };
        if request.member != self.id {
            txn.success.retain(|op| !matches!(op, Op::Range(_)));
            txn.failure.retain(|op| !matches!(op, Op::Range(_)));
            entry.data = RaftCommand::Txn(txn).encode(request);
        }
    }

    /// Returns the outgoing voters during joint consensus, a majority of which is also required.
    pub(crate) fn outgoing_voters(&self) -> &[u64] {
        &self.node.store().applied.conf.voters_outgoing
    }

    /// Returns whether a received snapshot is still being installed.
    pub(crate) fn is_installing(&self) -> bool {
        self.install.is_some()
    }

    pub(crate) fn position(&self) -> LogPosition {
        self.applied()
    }

    pub(crate) fn committed_index(&self) -> u64 {
        self.node.raft.raft_log.committed
    }

    pub(crate) fn hard_state(&self) -> HardState {
        self.node.raft.hard_state()
    }

    /// Returns the current term if this member is the leader and holds a valid read lease.
    pub(crate) fn read_lease_term(&self, now: Instant) -> Option<u64> {
        if self.has_read_lease(now) { self.leader_term() } else { None }
    }

    /// Returns the position of the last truncated entry, and the retained entries. Yields no entries during a
    /// snapshot install, which invalidates them.
    pub(crate) fn log(&self) -> (LogPosition, impl Iterator<Item = &Entry>) {
        let kept = if self.has_pending_snapshot() { 0 } else { usize::MAX };
        (self.node.store().truncated(), self.node.store().iter().take(kept))
    }
}
