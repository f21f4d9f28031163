//! Decides which etcd member to remove. Does no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// The delay before a member is removed. Longer than a restart of the etcd pod.
const GRACE_PERIOD: Duration = Duration::from_secs(15);

pub(super) struct MemberRemovalInput {
    /// The last recorded Node UID of each member, by member ID.
    pub(super) records: BTreeMap<String, String>,
    pub(super) members: Vec<ObservedEtcdMember>,
}

pub(super) struct ObservedEtcdMember {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) is_learner: bool,
    /// The UID of the Node with this member's name, if it exists.
    pub(super) node_uid: Option<String>,
    pub(super) is_listening: bool,
}

impl MemberRemovalInput {
    fn others<'f>(&'f self, member: &'f ObservedEtcdMember) -> impl Iterator<Item = &'f ObservedEtcdMember> {
        self.members.iter().filter(move |other| other.id != member.id)
    }

    fn others_with_same_name<'f>(
        &'f self,
        member: &'f ObservedEtcdMember,
    ) -> impl Iterator<Item = &'f ObservedEtcdMember> {
        self.others(member).filter(move |other| !other.name.is_empty() && other.name == member.name)
    }

    fn shares_name(&self, member: &ObservedEtcdMember) -> bool {
        self.others_with_same_name(member).next().is_some()
    }

    /// Whether the member's record differs from the UID of the Node with its name.
    fn has_outdated_record(&self, member: &ObservedEtcdMember) -> bool {
        self.records.get(&member.id) != member.node_uid.as_ref()
    }

    /// Whether the member's Node was deleted, or was registered anew by a running member of the same name.
    fn has_lost_node(&self, member: &ObservedEtcdMember) -> bool {
        if !self.has_outdated_record(member) {
            return false;
        }
        member.node_uid.is_none() || self.others_with_same_name(member).any(|other| other.is_listening)
    }

    fn has_quorum_without(&self, member: &ObservedEtcdMember) -> bool {
        let voters: Vec<_> = self.others(member).filter(|other| !other.is_learner).collect();
        let listening = voters.iter().filter(|voter| voter.is_listening).count();
        listening > voters.len() / 2
    }
}

/// Whether any decision depends on which members are listening. Always `false` in a steady state.
pub(super) fn needs_probe(facts: &MemberRemovalInput) -> bool {
    facts.members.iter().any(|member| facts.has_outdated_record(member) || facts.shares_name(member))
}

/// Returns a JSON merge patch that updates the ConfigMap of Node UIDs by etcd member ID.
pub(super) fn record_changes(facts: &MemberRemovalInput) -> BTreeMap<&str, Option<&str>> {
    let mut changes = BTreeMap::new();

    for member in &facts.members {
        if !facts.has_outdated_record(member) {
            continue;
        }

        // The record of a running member follows its Node, and is withdrawn if that was deleted. A member that is
        // down gets only its first record, and only if the Node cannot be another member's.
        let is_only_candidate = !facts.records.contains_key(&member.id) && !facts.shares_name(member);
        if member.is_listening || is_only_candidate {
            changes.insert(member.id.as_str(), member.node_uid.as_deref());
        }
    }

    for id in facts.records.keys() {
        let is_member = facts.members.iter().any(|member| member.id == *id);
        if !is_member {
            changes.insert(id.as_str(), None);
        }
    }

    changes
}

/// Returns an unreachable member whose Node was deleted or belongs to another member, provided that the
/// remaining voters keep quorum.
pub(super) fn member_to_remove(facts: &MemberRemovalInput) -> Option<&ObservedEtcdMember> {
    facts.members.iter().find(|member| {
        !member.is_listening && facts.has_lost_node(member) && facts.has_quorum_without(member)
    })
}

/// Delays a removal until the same member has been the candidate for the whole grace period.
#[derive(Default)]
pub(super) struct RemovalGraceTimer {
    pending: Option<PendingRemoval>,
}

struct PendingRemoval {
    member_id: String,
    since: Instant,
}

impl RemovalGraceTimer {
    /// Notes the current candidate for removal, and returns it once its grace period is over.
    pub(super) fn expired<'m>(
        &mut self,
        candidate: Option<&'m ObservedEtcdMember>,
        now: Instant,
    ) -> Option<&'m ObservedEtcdMember> {
        let Some(member) = candidate else {
            self.pending = None;
            return None;
        };

        let since = match &self.pending {
            Some(pending) if pending.member_id == member.id => pending.since,
            _ => {
                self.pending = Some(PendingRemoval { member_id: member.id.clone(), since: now });
                now
            }
        };

        if now.duration_since(since) >= GRACE_PERIOD { Some(member) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses one member per `NAME RECORD NODE STATE` line, with `-` for an absent value. A member's ID is
    /// its index.
    fn facts(members: &[&str]) -> MemberRemovalInput {
        let mut facts = MemberRemovalInput { records: BTreeMap::new(), members: Vec::new() };
        for (id, line) in members.iter().enumerate() {
            let words = Vec::from_iter(line.splitn(4, ' '));
            let word = |at: usize| (words[at] != "-").then(|| words[at].to_owned());
            facts.records.extend(word(1).map(|uid| (id.to_string(), uid)));
            facts.members.push(ObservedEtcdMember {
                id: id.to_string(),
                name: word(0).unwrap_or_default(),
                is_learner: words[3].contains("learner"),
                node_uid: word(2),
                is_listening: words[3].contains("up"),
            });
        }
        facts
    }

    #[test]
    fn etcd_member_is_removed_only_if_down_and_node_deleted_or_replaced() {
        for (case, members, expected) in [
            ("lost, and its Node deleted", &["c u - down"][..], Some("0")),
            ("lost, with its Node", &["c u u down"], None),
            ("alive, its Node deleted by mistake", &["c u - up"], None),
            ("lost after it registered again", &["c u v down"], None),
            ("added, never started", &["- - - down learner"], None),
            ("promoted, and rebooting before it registered", &["c - - down"], None),
            ("replaced under its name", &["c u v down", "c - v up"], Some("0")),
            ("replaced before it was recorded", &["c - v down", "c - v up"], Some("0")),
            ("rebooting, while a namesake joins", &["c u u down", "c - u up"], None),
            ("replaced by a machine that is down too", &["c u v down", "c v v down"], None),
            ("the rest would have no quorum", &["c u - down", "d w w down", "e x x down"], None),
            (
                "a learner is no part of a quorum",
                &["c u - down", "d w w down", "e x x down", "f - - up learner"],
                None,
            ),
        ] {
            let facts = facts(&[members, &["a y y up", "b z z up"]].concat());
            assert_eq!(member_to_remove(&facts).map(|member| &*member.id), expected, "{case}");
            assert!(expected.is_none() || needs_probe(&facts), "{case}");
        }
    }

    #[test]
    fn etcd_member_records_track_node_uids() {
        let mut facts =
            facts(&["a - u up", "b v w up", "c x y down", "d - z down", "e - n down", "e - n up"]);
        facts.records.insert("restored".into(), "u".into());
        let expected =
            [("0", Some("u")), ("1", Some("w")), ("3", Some("z")), ("5", Some("n")), ("restored", None)];
        assert_eq!(record_changes(&facts), expected.into());
    }

    #[test]
    fn etcd_member_that_outlives_its_node_survives_reboot() {
        assert_eq!(record_changes(&facts(&["c u - up", "d v - down"])), [("0", None)].into());
        assert!(member_to_remove(&facts(&["c - - down", "a y y up", "b z z up"])).is_none());
        assert_eq!(record_changes(&facts(&["c - w up"])), [("0", Some("w"))].into());
    }

    #[test]
    fn steady_state_members_need_no_probe_or_write() {
        let facts = facts(&["a u u up", "- - - down learner"]);
        assert!(!needs_probe(&facts) && record_changes(&facts).is_empty());
    }

    #[test]
    fn removal_grace_period_resets_when_member_responds() {
        let facts = facts(&["c u - down"]);
        let start = Instant::now();
        let mut grace = RemovalGraceTimer::default();
        let mut expired = |is_candidate: bool, seconds| {
            grace
                .expired(facts.members.first().filter(|_| is_candidate), start + Duration::from_secs(seconds))
                .is_some()
        };
        let seen =
            [expired(true, 0), expired(false, 10), expired(true, 20), expired(true, 30), expired(true, 35)];
        assert_eq!(seen, [false, false, false, false, true]);
    }
}
