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

impl RaftStatus {
    /// Describes the changes of leader and membership, for the log.
    pub(super) fn changes_since(&self, old: &Self) -> Vec<String> {
        let mut changes = Vec::new();
        for member in &self.members {
            match old.member(member.id).map(|old| old.learner) {
                None if member.learner => {
                    changes.push(format!("{} joined as a learner", self.name(member.id)))
                }
                None => changes.push(format!("{} joined as a voter", self.name(member.id))),
                Some(true) if !member.learner => {
                    changes.push(format!("{} is now a voter", self.name(member.id)))
                }
                Some(_) => {}
            }
        }
        let removed = old.members.iter().filter(|member| self.member(member.id).is_none());
        changes.extend(removed.map(|member| format!("{} was removed", old.name(member.id))));
        if let Some(leader) = self.leader
            && (self.leader != old.leader || self.term != old.term)
        {
            changes.push(format!("{} is the Raft leader in term {}", self.name(leader), self.term));
        }
        changes
    }

    fn member(&self, id: u64) -> Option<&MemberInfo> {
        self.members.iter().find(|member| member.id == id)
    }

    fn name(&self, id: u64) -> String {
        match self.member(id) {
            Some(member) if !member.name.is_empty() => format!("member {id:x} ({})", member.name),
            Some(member) if let Some(url) = member.peer_urls.first() => format!("member {id:x} ({url})"),
            _ => format!("member {id:x}"),
        }
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_and_membership_changes_are_described_once() {
        let learner = |id| MemberInfo { learner: true, name: "b".into(), ..MemberInfo::new(id) };
        let old = RaftStatus { members: vec![MemberInfo::new(1), learner(2)], ..RaftStatus::default() };
        let new = RaftStatus {
            leader: Some(2),
            term: 3,
            members: vec![MemberInfo::new(2), learner(3)],
            ..old.clone()
        };
        let expected = [
            "member 2 is now a voter",
            "member 3 (b) joined as a learner",
            "member 1 was removed",
            "member 2 is the Raft leader in term 3",
        ];
        assert_eq!(new.changes_since(&old), expected);
        assert!(RaftStatus { committed: 9, ..new.clone() }.changes_since(&new).is_empty());
    }
}
