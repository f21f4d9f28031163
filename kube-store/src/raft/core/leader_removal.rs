//! Shuts down a leader that has been removed from its Raft group.
//!
//! A leader commits its own removal, and no follower learns of the commit until one of its messages arrives.
//! If the remaining voters have no quorum without the leader, as in a two-member group, losing that message
//! would block them forever. The removed leader therefore keeps sending heartbeats until they acknowledge the
//! commit, and takes part in nothing else. If it crashes first, or the heartbeats time out, the followers
//! never learn of the commit.

use std::collections::BTreeMap;

use protobuf::Message as _;
use raft::prelude::{Message, MessageType};

use super::super::wire::PeerFrame;
use super::RaftCore;
use crate::Error;

/// How long a removed leader keeps sending heartbeats at most, in minimum election timeouts.
const MAX_ELECTION_TIMEOUTS: usize = 10;

/// The state of a removed leader that is still announcing the commit of its removal.
#[derive(Debug)]
pub(super) struct LeaderRemoval {
    /// The match index of each voter that has not yet acknowledged the commit.
    unacknowledged: BTreeMap<u64, u64>,
    /// The log index of the membership change.
    change_index: u64,
    ticks: usize,
}

impl RaftCore {
    /// Starts announcing to the followers that the removal is committed, if this member is the leader and has
    /// just applied its own removal at log index `change`.
    pub(super) fn begin_leader_removal(&mut self, change: u64) {
        if !self.is_leader() || !self.is_fully_removed(self.id) {
            return;
        }
        #[cfg(any(test, feature = "testing"))]
        if self.mutation == Some(crate::raft::mutation::Mutation::LeaveAtOnce) {
            return;
        }

        // Voters that lack the log entry of the leader's removal get it later from the voters that have it.
        let tracker = self.node.raft.prs();
        let unacknowledged: BTreeMap<_, _> = tracker
            .iter()
            .filter(|(id, progress)| tracker.conf().voters().contains(**id) && progress.matched >= change)
            .map(|(id, progress)| (*id, progress.matched))
            .collect();
        self.leader_removal = if unacknowledged.is_empty() {
            None
        } else {
            Some(LeaderRemoval { unacknowledged, change_index: change, ticks: 0 })
        };
    }

    /// Returns whether this member has stopped participating in the group.
    pub(super) fn has_left(&self) -> bool {
        self.removal_reported || self.is_fully_removed(self.id)
    }

    /// Resends the commit index once per heartbeat interval.
    pub(super) fn tick_leader_removal(&mut self) {
        let Some(removal) = &mut self.leader_removal else { return };
        removal.ticks += 1;
        if removal.ticks > MAX_ELECTION_TIMEOUTS * self.config.election_ticks {
            self.leader_removal = None;
            return;
        }
        if !removal.ticks.is_multiple_of(self.config.heartbeat_ticks) {
            return;
        }

        let raft = &self.node.raft;
        for (to, matched) in removal.unacknowledged.clone() {
            // As in any heartbeat, the commit index must not exceed what the follower has.
            let commit = raft.raft_log.committed.min(matched);
            let mut message = Message { from: raft.id, to, term: raft.term, commit, ..Message::default() };
            message.set_msg_type(MessageType::MsgHeartbeat);
            if let Ok(bytes) = message.write_to_bytes() {
                let frame = self.outgoing(to, &PeerFrame::Raft(bytes.into()));
                self.outbox.push(frame);
            }
        }
    }

    /// Handles a frame received after removal, which may acknowledge the commit.
    pub(super) fn handle_removal_ack(&mut self, from: u64, frame: &PeerFrame) {
        let (Some(removal), PeerFrame::Raft(bytes)) = (&mut self.leader_removal, frame) else { return };
        if let Ok(message) = Message::parse_from_bytes(bytes)
            && message.from == from
            && message.commit >= removal.change_index
        {
            removal.unacknowledged.remove(&from);
        }
        if removal.unacknowledged.is_empty() {
            self.leader_removal = None;
        }
    }
}

/// The error that a removed member returns to clients.
pub(crate) fn member_removed_error() -> Error {
    Error::Unavailable { reason: "the member has been removed from the cluster".into() }
}
