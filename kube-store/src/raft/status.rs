//! The Raft status of a member: its role, term, leader and membership.

use super::MemberInfo;

/// A member's view of its Raft group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RaftStatus {
    /// This member's ID.
    pub id: u64,
    /// The leader's ID, as far as this member knows.
    pub leader: Option<u64>,
    /// This member's role.
    pub role: Role,
    /// The current term, as far as this member knows.
    pub term: u64,
    /// The commit index, as far as this member knows.
    pub committed: u64,
    /// The applied index.
    pub applied: u64,
    /// All members, ordered by ID.
    pub members: Vec<MemberInfo>,
    /// IDs of removed members, whose messages are ignored. This member's ID appears as soon as it learns of its
    /// removal, which may be before it leaves `members`.
    pub removed: Vec<u64>,
}

/// A member's Raft role.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Role {
    /// The leader, which appends writes to the log.
    Leader,
    /// A voting follower.
    #[default]
    Follower,
    /// A candidate, which is requesting votes.
    Candidate,
    /// A non-voting follower, or not yet a member.
    Learner,
}
