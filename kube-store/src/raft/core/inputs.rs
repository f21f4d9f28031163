//! Handles a Raft member's inputs: requests from its clients and frames from its peers.

use std::collections::BTreeMap;

use bytes::Bytes;
use protobuf::Message as _;
use raft::SnapshotStatus;
use raft::prelude::{Entry, Message, MessageType};
use tokio::time::Instant;

use super::super::MemberChange;
use super::super::command::{RaftCommand, RequestId};
use super::super::transfer::{ReceivedChunk, SnapshotSizeLimits};
use super::super::wire::{PeerFrame, ProposalRejectReason};
use super::apply::conf_change;
use super::leader_removal::member_removed_error;
use super::{RaftCore, StateRole};
use crate::config::MAX_DEFAULT_QUOTA_BYTES;
use crate::mvcc::{LARGE_WRITE_BYTES, MvccState};
use crate::{Error, Precondition, Result};

/// The number of commands buffered during a leadership transfer, beyond which they are rejected.
const MAX_HELD_PROPOSALS: usize = 4096;
/// The largest snapshot that a member accepts, as a multiple of the quota.
const MAX_SNAPSHOT_QUOTAS: u64 = 4;

/// Pending proposals from this member's clients, by request number.
#[derive(Debug, Default)]
pub(super) struct PendingProposals(pub(super) BTreeMap<u64, PendingProposal>);

/// A client's proposal that has not been answered yet.
#[derive(Debug)]
pub(super) struct PendingProposal {
    pub(super) command: Bytes,
    pub(super) state: ProposalState,
}

/// How far a proposal has progressed towards the Raft log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProposalState {
    /// Queued locally, because no leader is known.
    Queued,
    /// Forwarded to the leader of `term`. It may be resent to that leader, which deduplicates proposals, but
    /// may go to another leader only once it is certain not to be in the log.
    Forwarded { term: u64, ticks: usize },
    /// Appended to the log by this member as the leader of `term`.
    Appended { term: u64 },
}

impl ProposalState {
    /// Returns the term in which the proposal may have entered the log, or `None` if it certainly has not.
    fn term(self) -> Option<u64> {
        match self {
            Self::Queued => None,
            Self::Forwarded { term, .. } | Self::Appended { term } => Some(term),
        }
    }
}

/// A command that the leader is about to append to its log.
#[derive(Debug)]
pub(super) struct UnappendedLogEntry {
    pub(super) entry: Entry,
    pub(super) origin: ProposalOrigin,
}

/// The source of a Raft proposal, which is notified if appending it to the log fails.
#[derive(Debug, Clone, Copy)]
pub(super) enum ProposalOrigin {
    /// A client of this member, by request number.
    Local(u64),
    /// A client of another member, which forwarded the proposal to the leader of the given term.
    Peer(u64, RequestId),
    /// The leader itself, revoking an expired lease. It retries on failure.
    LeaseExpiry(i64),
    /// The leader itself, checkpointing the remaining TTLs of leases. Failures are ignored.
    Checkpoint,
}

impl PendingProposals {
    pub(super) fn remove(&mut self, number: u64) {
        self.0.remove(&number);
    }

    /// Requeues proposals of earlier terms when the first entry of `term` is applied. No entry of an earlier
    /// term can follow, so those proposals will never be applied and are safe to retry.
    pub(super) fn begin_term(&mut self, term: u64) {
        for proposal in self.0.values_mut() {
            if proposal.state.term().is_some_and(|proposed| proposed < term) {
                proposal.state = ProposalState::Queued;
            }
        }
    }

    /// Removes and returns the proposals that a snapshot installed at `term` may contain. Their results are
    /// unknown.
    pub(super) fn drain_through_term(&mut self, term: u64) -> Vec<u64> {
        let skipped = self
            .0
            .extract_if(.., |_, proposal| proposal.state.term().is_some_and(|proposed| proposed <= term));
        skipped.map(|(number, _)| number).collect()
    }
}

impl RaftCore {
    /// Proposes a command. Its result arrives under `number` in a later [`RaftDriverActions`](super::RaftDriverActions), or
    /// never. Request numbers must increase.
    pub(crate) fn propose(
        &mut self,
        number: u64,
        command: &RaftCommand,
        state: &mut MvccState,
        now: Instant,
    ) {
        if self.has_left() {
            return self.results.push((number, Err(member_removed_error())));
        }
        let request = RequestId { member: self.id, nonce: self.nonce, number };
        self.proposals.0.insert(
            number,
            PendingProposal { command: command.encode(request), state: ProposalState::Queued },
        );
        self.dispatch_proposal(number, state, now);
    }

    /// Stops waiting for a proposal. The command may still be applied.
    pub(crate) fn cancel(&mut self, number: u64) {
        self.proposals.remove(number);
    }

    /// Starts a linearizable read. `token` is released once this member has applied everything committed
    /// before this call.
    pub(crate) fn read(&mut self, token: u64) {
        #[cfg(any(test, feature = "testing"))]
        if self.mutation == Some(crate::raft::mutation::Mutation::StaleRead) {
            return self.released_reads.push(token);
        }
        self.reads.add(token);
    }

    /// Asks the leader to transfer leadership to member `to`.
    pub(crate) fn transfer_leader(&mut self, to: u64) {
        if self.has_left() {
            return;
        }
        self.node.transfer_leader(to);
        self.note_leader_transfer();
        self.set_election_timeout();
    }

    /// Handles a frame from a peer. A corrupt or invalid frame is dropped, as if it had been lost.
    pub(crate) fn step(&mut self, frame: Bytes, state: &mut MvccState, now: Instant) {
        match PeerFrame::decode(frame, self.config.cluster) {
            Ok((from, frame)) if self.has_left() => self.handle_removal_ack(from, &frame),
            Ok((from, frame)) if from != self.id && !self.is_fully_removed(from) => {
                self.step_frame(from, frame, state, now);
                self.set_election_timeout();
            }
            Ok((from, _)) => {
                tracing::debug!(from, "dropped Raft frame from a removed member or with this member's own ID")
            }
            Err(error) => tracing::warn!(%error, "dropped invalid Raft frame"),
        }
    }

    fn step_frame(&mut self, from: u64, frame: PeerFrame, state: &mut MvccState, now: Instant) {
        match frame {
            PeerFrame::Raft(bytes) => match Message::parse_from_bytes(&bytes) {
                // Snapshots arrive only as chunks; `MsgSnapshot` is stepped once all of them are received.
                Ok(message) if message.get_msg_type() == MessageType::MsgSnapshot => {}
                Ok(message) => self.step_message(from, message, now),
                Err(error) => tracing::warn!(from, %error, "dropped malformed Raft message"),
            },
            PeerFrame::Forward { term, request, command } => {
                self.handle_forward(from, term, request, command, state, now)
            }
            PeerFrame::Rejected { term, request, reason } => {
                self.handle_rejection(term, request, reason, state, now)
            }
            PeerFrame::Chunk { transfer: id, offset, last, data } => {
                self.handle_chunk(ReceivedChunk { from, id, offset, last, data }, now);
            }
            PeerFrame::ChunkAck { transfer, offset } => {
                match self.transfers.handle_ack(from, transfer, offset, state, self.config.chunk_bytes) {
                    Some(frames) => {
                        let frames: Vec<_> = frames.iter().map(|frame| self.outgoing(from, frame)).collect();
                        self.outbox.extend(frames);
                    }
                    None => self.node.report_snapshot(from, SnapshotStatus::Finish),
                }
            }
        }
    }

    fn handle_chunk(&mut self, chunk: ReceivedChunk, now: Instant) {
        // Install one snapshot at a time: the next one assumes that the current one is installed.
        if self.has_pending_snapshot() {
            return;
        }
        let from = chunk.from;
        let id = chunk.id;
        // The sender's quota may follow a larger memory than this member has.
        let quota =
            self.config.store.quota_bytes.max(MAX_DEFAULT_QUOTA_BYTES).saturating_mul(MAX_SNAPSHOT_QUOTAS);
        let limits =
            SnapshotSizeLimits { bytes: quota, record: usize::try_from(quota).unwrap_or(usize::MAX) };
        let (offset, complete) = self.transfers.receive_chunk(chunk, limits, now);
        let received = self.outgoing(from, &PeerFrame::ChunkAck { transfer: id, offset });
        self.outbox.push(received);
        if let Some((message, snapshot)) = complete {
            self.step_message(from, message, now);
            self.begin_install(snapshot);
        }
    }

    fn step_message(&mut self, from: u64, mut message: Message, now: Instant) {
        // Drop `MsgPropose`: proposals arrive as `PeerFrame::Forward`, which is deduplicated.
        if message.from != from || message.to != self.id || message.get_msg_type() == MessageType::MsgPropose
        {
            return;
        }
        if self.must_not_vote(&message) || self.try_lease_read(&mut message, now) {
            return;
        }
        // `MsgTimeoutNow` starts a campaign, and a member that lacks entries that it has lost must not lead.
        if message.get_msg_type() == MessageType::MsgTimeoutNow && self.is_missing_lost_entries() {
            return;
        }
        // A member that lost its log during a snapshot install has fewer entries than its leader assumes.
        if message.get_msg_type() == MessageType::MsgHeartbeat
            && message.commit > self.node.raft.raft_log.last_index()
        {
            message.commit = 0;
        }

        let term = message.term;
        let from_leader = is_leader_message(&message);
        if let Err(error) = self.node.step(message) {
            tracing::debug!(from, %error, "failed to step Raft message");
        }
        self.after_message(from_leader, term);
    }

    /// Appends a local proposal to the log if this member is the leader, or else forwards it to the leader.
    pub(super) fn dispatch_proposal(&mut self, number: u64, state: &mut MvccState, now: Instant) {
        let Some(proposal) = self.proposals.0.get(&number) else { return };
        let command = proposal.command.clone();
        let proposal_state = proposal.state;
        let term = self.node.raft.term;
        let leader = self.node.raft.leader_id;
        let has_other_leader = leader != raft::INVALID_ID && leader != self.id;

        let next = match proposal_state {
            ProposalState::Queued if self.is_leader() => {
                // A command that cannot be decoded must stay out of the log, since no member could apply it.
                let decoded = match RaftCommand::decode(command.clone()) {
                    Ok((_, decoded)) => decoded,
                    Err(error) => return self.fail_proposal(number, error),
                };
                match self.accept_proposal(&decoded, &command, ProposalOrigin::Local(number), state, now) {
                    Ok(()) => ProposalState::Appended { term },
                    Err(reason) => return self.reject(ProposalOrigin::Local(number), reason),
                }
            }
            // Another term's leader could not tell that it is a duplicate.
            ProposalState::Forwarded { term: sent, .. } if sent != term => return,
            ProposalState::Queued | ProposalState::Forwarded { .. } if has_other_leader => {
                let request = RequestId { member: self.id, nonce: self.nonce, number };
                let forward = self.outgoing(leader, &PeerFrame::Forward { term, request, command });
                self.outbox.push(forward);
                ProposalState::Forwarded { term, ticks: 0 }
            }
            _ => return,
        };
        if let Some(proposal) = self.proposals.0.get_mut(&number) {
            proposal.state = next;
        }
    }

    /// Accepts a command for the leader's log.
    fn accept_proposal(
        &mut self,
        command: &RaftCommand,
        encoded: &Bytes,
        origin: ProposalOrigin,
        state: &mut MvccState,
        now: Instant,
    ) -> Result<(), ProposalRejectReason> {
        if let RaftCommand::Members(changes) = command
            && let Some(change) = conf_change(changes)
        {
            self.check_membership_change(changes)?;
            let proposed = self.node.propose_conf_change(encoded.to_vec(), change);
            return proposed.map_err(|_| ProposalRejectReason::Busy);
        }

        // History cannot be freed while a snapshot is being sent, so large writes are refused once it has grown to
        // twice its limit.
        let is_history_piling_up =
            !self.transfers.is_empty() && state.history_bytes() / 2 > self.history_limit;
        if is_history_piling_up && encoded.len() as u64 > LARGE_WRITE_BYTES {
            return Err(ProposalRejectReason::Busy);
        }
        self.stage(encoded, origin);
        if let RaftCommand::KeepAlive(id) = command {
            // Extend the lease immediately, so that this leader never logs an expiry after a keep-alive.
            state.extend_lease(*id, now);
        }
        Ok(())
    }

    /// Buffers a command for the log. It is copied, because the stored values are slices of the entry: a forwarded
    /// command would keep its connection's whole read buffer alive, and a local one its unused capacity.
    pub(super) fn stage(&mut self, command: &[u8], origin: ProposalOrigin) {
        let entry = Entry { data: Bytes::copy_from_slice(command), ..Entry::default() };
        self.staged.push(UnappendedLogEntry { entry, origin });
    }

    /// Appends all buffered proposals to the Raft log at once, so that they are replicated as one batch.
    pub(super) fn append_staged(&mut self) {
        let is_transferring = self.is_leader() && self.node.raft.lead_transferee.is_some();
        // Raft drops proposals during a leadership transfer, so hold them until it completes or times out.
        if self.staged.is_empty() || (is_transferring && self.staged.len() < MAX_HELD_PROPOSALS) {
            return;
        }

        let (entries, origins): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.staged).into_iter().map(|staged| (staged.entry, staged.origin)).unzip();
        let mut message = Message { from: self.id, entries: entries.into(), ..Message::default() };
        message.set_msg_type(MessageType::MsgPropose);

        // A follower would forward `MsgPropose` to the leader, but only `PeerFrame::Forward` may be used for that.
        let reason = if self.is_leader() {
            match self.node.step(message) {
                Ok(()) => return,
                Err(_) => ProposalRejectReason::Busy,
            }
        } else {
            ProposalRejectReason::NotLeader
        };
        for origin in origins {
            self.reject(origin, reason);
        }
    }

    /// Handles a proposal forwarded by another member.
    fn handle_forward(
        &mut self,
        from: u64,
        term: u64,
        request: RequestId,
        command: Bytes,
        state: &mut MvccState,
        now: Instant,
    ) {
        let Ok((inner_request, decoded)) = RaftCommand::decode(command.clone()) else { return };
        if request.member != from || inner_request != request || self.is_duplicate(term, request) {
            return;
        }
        let reason = if self.is_leader() && self.node.raft.term == term {
            self.window.add(term, request);
            match self.accept_proposal(&decoded, &command, ProposalOrigin::Peer(term, request), state, now) {
                Ok(()) => return,
                Err(reason) => reason,
            }
        } else if term > self.boot_term && self.window.tracks_term(term) {
            ProposalRejectReason::NotLeader
        } else {
            // Do not reject the forwarded proposal: this member may have accepted it before a restart, or as
            // the leader of its term.
            return;
        };
        self.reject(ProposalOrigin::Peer(term, request), reason);
    }

    fn is_duplicate(&self, term: u64, request: RequestId) -> bool {
        #[cfg(any(test, feature = "testing"))]
        if self.mutation == Some(crate::raft::mutation::Mutation::TakeTwice) {
            return false;
        }
        self.window.contains(term, request)
    }

    fn handle_rejection(
        &mut self,
        term: u64,
        request: RequestId,
        reason: ProposalRejectReason,
        state: &mut MvccState,
        now: Instant,
    ) {
        let Some(proposal) = self.proposals.0.get_mut(&request.number) else { return };
        let was_sent = matches!(proposal.state, ProposalState::Forwarded { term: sent, .. } if sent == term);
        if request.member != self.id || request.nonce != self.nonce || !was_sent {
            return;
        }
        if reason == ProposalRejectReason::NotLeader {
            proposal.state = ProposalState::Queued;
            // Retry immediately only if the term has changed. Otherwise wait for the next tick, so that two
            // members do not bounce the proposal between them.
            if self.node.raft.term != term {
                self.dispatch_proposal(request.number, state, now);
            }
        } else {
            self.reject(ProposalOrigin::Local(request.number), reason);
        }
    }

    /// Reports a rejected command to its origin.
    fn reject(&mut self, origin: ProposalOrigin, reason: ProposalRejectReason) {
        let number = match origin {
            ProposalOrigin::LeaseExpiry(id) => {
                self.expiring.remove(&id);
                return;
            }
            ProposalOrigin::Checkpoint => return,
            ProposalOrigin::Peer(term, request) => {
                let refused = self.outgoing(request.member, &PeerFrame::Rejected { term, request, reason });
                return self.outbox.push(refused);
            }
            ProposalOrigin::Local(number) => number,
        };
        let error = match reason {
            ProposalRejectReason::NotLeader => {
                // The proposal is retried at the next tick.
                if let Some(proposal) = self.proposals.0.get_mut(&number) {
                    proposal.state = ProposalState::Queued;
                }
                return;
            }
            ProposalRejectReason::Busy => Error::Unavailable { reason: "too many requests".into() },
            ProposalRejectReason::ConfChangePending => {
                Error::Unavailable { reason: "another membership change is in progress".into() }
            }
            ProposalRejectReason::LearnerBehind => Precondition::LearnerBehind.into(),
        };
        self.fail_proposal(number, error);
    }

    fn fail_proposal(&mut self, number: u64, error: Error) {
        self.proposals.remove(number);
        self.results.push((number, Err(error)));
    }

    /// Checks that a membership change may start: no other is in progress, and no learner being promoted is
    /// far behind.
    fn check_membership_change(&self, changes: &[MemberChange]) -> Result<(), ProposalRejectReason> {
        let raft = &self.node.raft;
        let is_joint = !self.node.store().applied.conf.voters_outgoing.is_empty();
        if raft.state != StateRole::Leader || raft.has_pending_conf() || is_joint {
            return Err(ProposalRejectReason::ConfChangePending);
        }

        for change in changes {
            // Whether the member is a learner at all is validated when the change is applied.
            if let MemberChange::Promote(id) = change
                && self.members().all.get(id).is_some_and(|member| member.learner)
            {
                // As in etcd, the learner must have 90% of the leader's log.
                let matched = raft.prs().get(*id).map_or(0, |progress| progress.matched);
                if matched.saturating_mul(10) < raft.raft_log.committed.saturating_mul(9) {
                    return Err(ProposalRejectReason::LearnerBehind);
                }
            }
        }
        Ok(())
    }
}

/// Whether a Raft message is of a type that only a leader sends.
fn is_leader_message(message: &Message) -> bool {
    let kind = message.get_msg_type();
    matches!(kind, MessageType::MsgHeartbeat | MessageType::MsgAppend | MessageType::MsgSnapshot)
}
