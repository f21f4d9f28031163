//! Serves linearizable reads (ReadIndex and lease reads) for this member's clients and for its peers.

use raft::ReadState;
use raft::prelude::{Message, MessageType};
use tokio::time::Instant;

use super::super::wire::PeerFrame;
use super::RaftCore;

/// The context with which the `raft` crate marks a vote request caused by a leadership transfer.
const TRANSFER_CONTEXT: &[u8] = raft::CAMPAIGN_TRANSFER;

impl RaftCore {
    /// Releases waiting reads if this member holds a valid read lease, and otherwise sends a ReadIndex
    /// request for them.
    pub(super) fn request_read_index(&mut self, now: Instant) {
        if self.node.raft.leader_id == raft::INVALID_ID || !self.reads.has_waiting() {
            return;
        }
        let mut needs_round = true;
        if self.has_read_lease(now) {
            self.reads.grant(self.node.raft.raft_log.committed);
            let applied = self.applied().index;
            self.released_reads.append(&mut self.reads.release(applied));
            // Renew the read lease early, so that no read has to wait for it.
            needs_round = self.lease.needs_renewal(now) && !self.reads.has_round_in_flight();
        }
        if needs_round {
            let context = self.reads.start_round(self.id, self.nonce, now);
            self.node.read_index(context);
        }
    }

    pub(super) fn handle_read_state(&mut self, read: &ReadState) {
        let round = self.reads.complete_round(&read.request_ctx, read.index, self.id, self.nonce);
        if let Some(round) = round
            && self.is_leader()
        {
            self.lease.renew(self.node.raft.term, round.number, round.since);
        }
    }

    /// Returns whether this member holds a valid read lease, so that no other leader can exist and its log is
    /// the newest.
    pub(super) fn has_read_lease(&self, now: Instant) -> bool {
        self.is_leader() && self.lease.is_valid(self.node.raft.term, now)
    }

    /// Answers a peer's ReadIndex request from the read lease. Returns `false` if the `raft` crate has to
    /// handle the message.
    pub(super) fn try_lease_read(&mut self, message: &mut Message, now: Instant) -> bool {
        if message.get_msg_type() != MessageType::MsgReadIndex || !self.has_read_lease(now) {
            return false;
        }
        let raft = &self.node.raft;
        let mut response = Message {
            from: self.id,
            to: message.from,
            term: raft.term,
            index: raft.raft_log.committed,
            entries: message.take_entries(),
            ..Message::default()
        };
        response.set_msg_type(MessageType::MsgReadIndexResp);
        if let Ok(bytes) = protobuf::Message::write_to_bytes(&response) {
            let frame = self.outgoing(message.from, &PeerFrame::Raft(bytes.into()));
            self.outbox.push(frame);
        }
        true
    }

    /// Returns whether a vote request must be ignored, because a leader's read lease may still be valid or
    /// the candidate lacks entries that this member has lost.
    pub(super) fn must_not_vote(&self, message: &Message) -> bool {
        let is_vote_request =
            matches!(message.get_msg_type(), MessageType::MsgRequestVote | MessageType::MsgRequestPreVote);
        let is_lease_active = message.context != TRANSFER_CONTEXT && self.lease.is_withholding_vote();
        is_vote_request && (is_lease_active || self.is_candidate_behind_lost(message))
    }

    /// Updates the read lease, and the peers' pending reports that this member was removed, after a Raft
    /// message has been processed.
    pub(super) fn after_message(&mut self, from_leader: bool, term: u64) {
        if from_leader && term == self.node.raft.term {
            self.lease.heard_from_leader();
            self.removal_reports.heard_from_leader();
        }
        self.note_leader_transfer();
    }

    /// Tells the read lease about a leadership transfer, if one is in progress.
    pub(super) fn note_leader_transfer(&mut self) {
        if self.node.raft.lead_transferee.is_some() {
            self.lease.begin_transfer(self.node.raft.term);
        }
    }

    /// Invalidates the read lease and earlier ReadIndex rounds after the term or the voters change.
    pub(super) fn invalidate_read_lease(&mut self) {
        self.lease.invalidate(self.reads.last_round());
    }
}
