//! Checks Raft's invariants after every step of a member, and builds the global history from all members' states.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;
use raft::prelude::Entry;

use super::rule::{Invariant, InvariantResult};
use crate::mvcc::MvccState;
use crate::raft::core::RaftCore;
use crate::{Event, EventKind, Revision};

/// The progress observed on one member. Only the durable term is kept across restarts.
#[derive(Debug, Default)]
pub(super) struct ObservedMemberProgress {
    /// The highest term that the member has persisted.
    pub(super) durable_term: u64,
    term: u64,
    applied: u64,
    committed: u64,
    visible: Revision,
}

impl ObservedMemberProgress {
    /// Resets everything but the durable term, since unsynced state may be lost in a restart.
    pub(super) fn restart(&mut self) {
        *self = Self { durable_term: self.durable_term, ..Self::default() };
    }
}

/// A summary of a store's state, for comparing members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct StoreStateSummary {
    revision: Revision,
    compacted: Revision,
    keys: u64,
    leases: u64,
}

/// A log entry that some member has appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct AppendedEntry {
    /// The term of the entry before it. Comparing this extends log matching to all earlier entries, by induction.
    previous_term: u64,
    digest: u64,
}

/// A log entry that some member has committed.
#[derive(Debug)]
struct CommittedEntry {
    term: u64,
    digest: u64,
    /// A term by which the entry was committed.
    committed_by_term: u64,
}

impl CommittedEntry {
    fn matches(&self, entry: &Entry) -> bool {
        self.term == entry.term && self.digest == digest(entry)
    }
}

/// The observations of all members, against which Raft's invariants are checked.
#[derive(Debug, Default)]
pub(super) struct RaftInvariantChecker {
    /// The ID of each term's leader.
    leaders: BTreeMap<u64, u64>,
    /// The appended entries, by log index and term.
    entries: BTreeMap<(u64, u64), AppendedEntry>,
    /// The committed entries, by log index.
    committed: BTreeMap<u64, CommittedEntry>,
    /// The hash of each revision's events.
    revisions: BTreeMap<Revision, u64>,
    /// The state summary after applying each log index.
    states: BTreeMap<u64, StoreStateSummary>,
    /// The versions of each key by revision. `None` is a delete.
    versions: BTreeMap<Bytes, BTreeMap<Revision, Option<Bytes>>>,
}

impl RaftInvariantChecker {
    pub(super) fn leaders(&self) -> usize {
        self.leaders.len()
    }

    /// Checks that a leader that holds a read lease is the leader of the latest term.
    pub(super) fn check_read_lease_holder(&self, id: u64, term: u64) -> InvariantResult {
        match self.leaders.last_key_value() {
            Some((newest, leader)) if *newest > term => Invariant::LeadsAlone.broken(format!(
                "member {id} answers reads alone in term {term}, and {leader} leads term {newest}"
            )),
            _ => Ok(()),
        }
    }

    /// Returns a key's mod revision and value at `revision` in the global history.
    pub(super) fn value_at(&self, key: &[u8], revision: Revision) -> Option<(Revision, Bytes)> {
        let (changed, value) = self.versions.get(key)?.range(..=revision).next_back()?;
        value.clone().map(|value| (*changed, value))
    }

    /// Returns the revision that wrote `value`, which is unique to one write.
    pub(super) fn revision_of_write(&self, key: &[u8], value: &Bytes) -> Option<Revision> {
        let versions = self.versions.get(key)?;
        versions.iter().find(|(_, v)| v.as_ref() == Some(value)).map(|(revision, _)| *revision)
    }

    /// Returns the revisions that deleted `key`.
    pub(super) fn delete_revisions(&self, key: &[u8]) -> Vec<Revision> {
        let versions = self.versions.get(key).into_iter().flatten();
        versions.filter(|(_, value)| value.is_none()).map(|(revision, _)| *revision).collect()
    }

    /// Checks all invariants on a member after a step that appended the log indexes in `appended`.
    pub(super) fn check(
        &mut self,
        id: u64,
        core: &RaftCore,
        state: &MvccState,
        observed: &mut ObservedMemberProgress,
        appended: &std::ops::Range<u64>,
    ) -> InvariantResult {
        self.check_monotonic(id, core, observed)?;
        self.check_log_matching(id, core, appended)?;
        self.check_committed_unchanged(id, core, observed)?;
        self.check_election_safety(id, core)?;
        self.check_same_history(id, state, observed)?;
        self.check_same_state(id, core, state)
    }

    /// Checks that applying the log up to an index always gives the same state, also on a member that has
    /// just restarted.
    pub(super) fn check_same_state(
        &mut self,
        id: u64,
        core: &RaftCore,
        state: &MvccState,
    ) -> InvariantResult {
        let index = core.position().index;
        let summary = StoreStateSummary {
            revision: state.visible(),
            compacted: state.compacted(),
            keys: state.keys(),
            leases: state.lease_count(),
        };
        let recorded = self.states.entry(index).or_insert(summary);
        if *recorded == summary {
            return Ok(());
        }
        Invariant::OneState
            .broken(format!("member {id}: after entry {index} it has {summary:?}, known is {recorded:?}"))
    }

    fn check_monotonic(
        &self,
        id: u64,
        core: &RaftCore,
        observed: &mut ObservedMemberProgress,
    ) -> InvariantResult {
        let term = core.hard_state().term;
        let applied = core.position().index;
        let committed = core.committed_index();
        if term < observed.term || term < observed.durable_term {
            let before = observed.term.max(observed.durable_term);
            return Invariant::Monotonic.broken(format!("member {id}: term {term} after {before}"));
        }
        if applied < observed.applied || committed < observed.committed {
            return Invariant::Monotonic.broken(format!(
                "member {id}: applied {applied} after {}, committed {committed} after {}",
                observed.applied, observed.committed
            ));
        }
        if applied > committed {
            return Invariant::Monotonic
                .broken(format!("member {id}: applied {applied} of {committed} committed"));
        }
        observed.term = term;
        observed.applied = applied;
        Ok(())
    }

    /// Checks log matching: entries with the same index and term are identical, and so are all preceding entries.
    fn check_log_matching(
        &mut self,
        id: u64,
        core: &RaftCore,
        appended: &std::ops::Range<u64>,
    ) -> InvariantResult {
        if appended.is_empty() {
            return Ok(());
        }
        let (before, entries) = core.log();
        let mut previous_term = before.term;
        for entry in entries {
            if appended.contains(&entry.index) {
                let actual = AppendedEntry { previous_term, digest: digest(entry) };
                let recorded = self.entries.entry((entry.index, entry.term)).or_insert(actual);
                if *recorded != actual {
                    let message =
                        format!("member {id}: another entry {} of term {}", entry.index, entry.term);
                    return Invariant::LogMatching.broken(message);
                }
            }
            previous_term = entry.term;
        }
        Ok(())
    }

    /// Checks that a committed entry never changes on any member.
    fn check_committed_unchanged(
        &mut self,
        id: u64,
        core: &RaftCore,
        observed: &mut ObservedMemberProgress,
    ) -> InvariantResult {
        let committed = core.committed_index();
        if committed == observed.committed {
            return Ok(());
        }
        let (_, entries) = core.log();
        for entry in entries.filter(|entry| entry.index > observed.committed && entry.index <= committed) {
            let recorded = self.committed.entry(entry.index).or_insert_with(|| CommittedEntry {
                term: entry.term,
                digest: digest(entry),
                committed_by_term: core.hard_state().term,
            });
            if !recorded.matches(entry) {
                let message = format!("member {id}: entry {} was committed as another", entry.index);
                return Invariant::CommittedStays.broken(message);
            }
        }
        observed.committed = committed;
        Ok(())
    }

    /// Checks election safety and leader completeness.
    fn check_election_safety(&mut self, id: u64, core: &RaftCore) -> InvariantResult {
        let Some(term) = core.leader_term() else { return Ok(()) };
        match self.leaders.get(&term) {
            Some(leader) if *leader == id => return Ok(()),
            Some(leader) => {
                return Invariant::OneLeader
                    .broken(format!("members {leader} and {id} both lead term {term}"));
            }
            None => self.leaders.insert(term, id),
        };

        // The entries that the new leader has truncated from its log cannot be compared.
        let (before, entries) = core.log();
        let log: BTreeMap<u64, &Entry> = entries.map(|entry| (entry.index, entry)).collect();
        for (index, committed) in self.committed.range(before.index + 1..) {
            // A leader of an earlier term need not have entries committed in a later term.
            if committed.committed_by_term >= term {
                continue;
            }
            if log.get(index).is_none_or(|entry| !committed.matches(entry)) {
                let message = format!("member {id} leads term {term} without committed entry {index}");
                return Invariant::OneLeader.broken(message);
            }
        }
        Ok(())
    }

    /// Checks state machine safety: each revision has the same events on every member.
    fn check_same_history(
        &mut self,
        id: u64,
        state: &MvccState,
        observed: &mut ObservedMemberProgress,
    ) -> InvariantResult {
        let first_unchecked = observed.visible.max(state.compacted()) + 1;
        for revision in first_unchecked..=state.visible() {
            let Some(events) = state.events(revision) else { continue };
            let hash = hash_events(&events);
            match self.revisions.get(&revision) {
                Some(recorded) if *recorded == hash => {}
                Some(_) => {
                    return Invariant::OneHistory
                        .broken(format!("member {id}: revision {revision} is another elsewhere"));
                }
                // The first member to reach a revision defines it for the global history.
                None => {
                    self.revisions.insert(revision, hash);
                    self.record_versions(&events);
                }
            }
        }
        observed.visible = state.visible();
        Ok(())
    }

    fn record_versions(&mut self, events: &[Event]) {
        for event in events {
            let value = match event.kind {
                EventKind::Put => Some(event.kv.value.clone()),
                EventKind::Delete => None,
            };
            self.versions.entry(event.kv.key.clone()).or_default().insert(event.kv.mod_revision, value);
        }
    }
}

/// Returns the hash of a log entry's payload.
fn digest(entry: &Entry) -> u64 {
    hash(|hasher| (entry.data.as_ref(), entry.context.as_ref()).hash(hasher))
}

/// Returns the hash of a revision's events, without their previous values.
fn hash_events(events: &[Event]) -> u64 {
    let mut hasher = DefaultHasher::new();
    for Event { kind, kv, .. } in events {
        (&kv.key, &kv.value, kv.create_revision, kv.mod_revision, kv.version, kv.lease).hash(&mut hasher);
        (*kind == EventKind::Put).hash(&mut hasher);
    }
    hasher.finish()
}

/// Returns the hash of the values that `write` feeds to the hasher.
pub(super) fn hash(write: impl FnOnce(&mut DefaultHasher)) -> u64 {
    let mut hasher = DefaultHasher::new();
    write(&mut hasher);
    hasher.finish()
}
