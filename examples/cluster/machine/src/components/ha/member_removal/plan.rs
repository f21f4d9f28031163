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
}

/// Whether any decision depends on which members are listening. Always `false` in a steady state.
pub(super) fn needs_probe(facts: &MemberRemovalInput) -> bool {
    facts.members.iter().any(|member| {
        facts.records.get(&member.id) != member.node_uid.as_ref()
            || facts.others_with_same_name(member).next().is_some()
    })
}

/// Returns a JSON merge patch that updates the ConfigMap of Node UIDs by etcd member ID.
pub(super) fn record_changes(facts: &MemberRemovalInput) -> BTreeMap<&str, Option<&str>> {
    let owns_node = |member: &&ObservedEtcdMember| {
        let is_only_candidate =
            !facts.records.contains_key(&member.id) && facts.others_with_same_name(member).next().is_none();
        member.node_uid.is_some() && (member.is_listening || is_only_candidate)
    };

    let changed = facts.members.iter().filter(owns_node);
    let changed = changed.filter(|member| facts.records.get(&member.id) != member.node_uid.as_ref());
    let stale = facts.records.keys().filter(|id| facts.members.iter().all(|member| member.id != **id));
    let survivors = facts.members.iter().filter(|member| member.is_listening && member.node_uid.is_none());
    let withdrawn = survivors.map(|member| &member.id).filter(|id| facts.records.contains_key(*id));

    changed
        .map(|member| (&*member.id, member.node_uid.as_deref()))
        .chain(stale.chain(withdrawn).map(|id| (&**id, None)))
        .collect()
}

/// Returns an unreachable member whose Node was deleted or belongs to another member, provided that the
/// remaining voters keep quorum.
pub(super) fn member_to_remove(facts: &MemberRemovalInput) -> Option<&ObservedEtcdMember> {
    facts.members.iter().filter(|member| !member.is_listening).find(|member| {
        let is_deleted = member.node_uid.is_none() && facts.records.contains_key(&member.id);
        let is_replaced =
            member.node_uid.as_ref().is_some_and(|uid| facts.records.get(&member.id) != Some(uid))
                && facts.others_with_same_name(member).any(|other| other.is_listening);

        let voters = Vec::from_iter(facts.others(member).filter(|other| !other.is_learner));
        let listening = voters.iter().filter(|voter| voter.is_listening).count();
        (is_deleted || is_replaced) && listening > voters.len() / 2
    })
}

/// Delays a removal until the same member has been the candidate for the whole grace period.
#[derive(Default)]
pub(super) struct RemovalGraceTimer(Option<(String, Instant)>);

impl RemovalGraceTimer {
    pub(super) fn expired<'m>(
        &mut self,
        candidate: Option<&'m ObservedEtcdMember>,
        now: Instant,
    ) -> Option<&'m ObservedEtcdMember> {
        self.0.take_if(|(id, _)| candidate.is_none_or(|member| member.id != *id));
        let member = candidate?;
        let (_, since) = self.0.get_or_insert_with(|| (member.id.clone(), now));
        (now.duration_since(*since) >= GRACE_PERIOD).then_some(member)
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
