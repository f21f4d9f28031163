//! Timer-driven work of a Raft member: elections, retries, lease expiry and lease checkpoints.

use raft::SnapshotStatus;
use tokio::time::Instant;

use super::super::command::{RaftCommand, RequestId};
use super::RaftCore;
use super::inputs::{ProposalOrigin, ProposalState};
use crate::mvcc::MvccState;

/// The maximum number of expired leases that the leader revokes per tick.
const MAX_EXPIRATIONS_PER_TICK: usize = 64;
/// The maximum number of leases in one checkpoint command, as in etcd.
const MAX_LEASES_PER_CHECKPOINT: usize = 1000;
/// Idle ticks after which the applied state is flushed even if nothing else needs a sync.
const IDLE_FLUSH_TICKS: usize = 5;

impl RaftCore {
    /// Advances the member's logical clock by one tick.
    pub(crate) fn tick(&mut self, state: &mut MvccState, now: Instant) {
        if self.has_left() {
            return self.tick_leader_removal();
        }
        if self.is_missing_lost_entries() {
            self.suppress_campaign();
        }

        self.node.tick();
        self.lease.tick();
        self.tick_removal_reports();
        self.set_election_timeout();

        let timeout_ticks = self.config.election_ticks;
        self.reads.tick(timeout_ticks);
        self.retry_proposals(timeout_ticks, state, now);
        self.tick_transfers(timeout_ticks);

        if self.is_leader() {
            self.expire_leases(state, now);
            self.checkpoint_leases(state, now);
        }

        self.idle_ticks += 1;
        if self.idle_ticks >= IDLE_FLUSH_TICKS {
            self.flush = true;
        }
    }

    /// Adjusts the election timer so that this member can vote for a candidate but never campaigns itself.
    fn suppress_campaign(&mut self) {
        let ticks = self.config.election_ticks;
        let raft = &mut self.node.raft;
        raft.set_randomized_election_timeout(2 * ticks - 1);
        raft.election_elapsed = raft.election_elapsed.min(ticks - 1);
    }

    /// Dispatches queued proposals to the leader, if there is one, and resends forwarded proposals that may
    /// have been lost.
    fn retry_proposals(&mut self, timeout_ticks: usize, state: &mut MvccState, now: Instant) {
        let mut to_retry = Vec::new();
        for (number, proposal) in &mut self.proposals.0 {
            match &mut proposal.state {
                ProposalState::Queued => to_retry.push(*number),
                ProposalState::Forwarded { ticks, .. } => {
                    *ticks += 1;
                    if *ticks >= timeout_ticks {
                        to_retry.push(*number);
                    }
                }
                ProposalState::Appended { .. } => {}
            }
        }
        for number in to_retry {
            self.dispatch_proposal(number, state, now);
        }
    }

    fn tick_transfers(&mut self, timeout_ticks: usize) {
        let outcome = self.transfers.tick(timeout_ticks);
        for (to, frame) in &outcome.probes {
            let outgoing = self.outgoing(*to, frame);
            self.outbox.push(outgoing);
        }
        for to in outcome.failed {
            self.node.report_snapshot(to, SnapshotStatus::Failure);
        }
    }

    /// Resets per-leader state when leadership changes. A new leader extends all leases and forgets pending
    /// expirations.
    pub(super) fn handle_leader_change(&mut self, state: &mut MvccState, now: Instant) {
        let leading = self.leader_term();
        if leading == self.leading_term {
            return;
        }

        self.leading_term = leading;
        self.expiring.clear();
        self.transfers.abort_outgoing();
        self.invalidate_read_lease();
        self.last_checkpoint = now;
        if leading.is_some() {
            state.promote_leases(now);
        }
    }

    /// Returns the current term if this member is the leader.
    pub(crate) fn leader_term(&self) -> Option<u64> {
        if self.is_leader() { Some(self.node.raft.term) } else { None }
    }

    /// Periodically replicates the remaining TTLs of long leases, which a restarted or new member would not
    /// know otherwise. A new leader waits one interval first, by which time it has applied all keep-alives
    /// that its predecessors accepted.
    fn checkpoint_leases(&mut self, state: &MvccState, now: Instant) {
        let Some(interval) = self.config.store.lease_checkpoints else { return };
        if now.saturating_duration_since(self.last_checkpoint) < interval {
            return;
        }
        self.last_checkpoint = now;
        let all: Vec<_> = state.leases_to_checkpoint(interval, now).collect();
        for part in all.chunks(MAX_LEASES_PER_CHECKPOINT) {
            let command = RaftCommand::Checkpoint(part.to_vec()).encode(RequestId::default());
            self.stage(&command, ProposalOrigin::Checkpoint);
        }
    }

    /// Proposes to revoke expired leases. Each member revokes a lease when it applies the entry, so all agree
    /// on the revision.
    fn expire_leases(&mut self, state: &MvccState, now: Instant) {
        let due: Vec<i64> = state
            .expired_leases(now)
            .filter(|id| !self.expiring.contains(id))
            .take(MAX_EXPIRATIONS_PER_TICK)
            .collect();
        for id in due {
            let no_request = RequestId::default();
            self.stage(&RaftCommand::Revoke(id).encode(no_request), ProposalOrigin::LeaseExpiry(id));
            self.expiring.insert(id);
        }
    }
}
