//! Applies committed Raft log entries to the store.

use std::collections::BTreeMap;

use bytes::Bytes;
use protobuf::Message as _;
use raft::prelude::{ConfChangeSingle, ConfChangeType, ConfChangeV2, Entry, EntryType, Ready};
use tokio::time::Instant;

use super::super::MemberChange;
use super::super::command::{CommandResult, RaftCommand};
use super::super::record::LogPosition;
use super::RaftCore;
use crate::engine::Batch;
use crate::mvcc::{MvccChange, MvccState};
use crate::{Error, Result};

impl RaftCore {
    /// Takes the committed entries out of `ready`.
    pub(super) fn take_committed_entries(&self, ready: &mut Ready, _appended: &[Entry]) -> Vec<Entry> {
        #[cfg(any(test, feature = "testing"))]
        if self.mutation == Some(crate::raft::mutation::Mutation::ApplyUncommitted) {
            return _appended.to_vec();
        }
        ready.take_committed_entries()
    }

    /// Applies entries in order. Fails on an entry that this member cannot decode or apply. The member must
    /// then stop, because skipping the entry would make its state diverge from its peers'.
    pub(super) fn apply(&mut self, entries: Vec<Entry>, state: &mut MvccState, now: Instant) -> Result<()> {
        #[cfg(any(test, feature = "testing"))]
        let entries = self.apply_mutation(entries);
        for entry in entries {
            let position = LogPosition { index: entry.index, term: entry.term };
            if position.index <= self.applied().index {
                continue;
            }
            if position.term > self.applied().term {
                self.proposals.begin_term(position.term);
            }
            self.apply_entry(entry, state, now)?;
            state.publish(i64::MAX);
            self.node.mut_store().applied.position = position;
        }
        Ok(())
    }

    fn apply_entry(&mut self, mut entry: Entry, state: &mut MvccState, now: Instant) -> Result<()> {
        let encoded = match entry.get_entry_type() {
            EntryType::EntryNormal => entry.take_data(),
            EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => entry.take_context(),
        };
        if encoded.is_empty() {
            // An empty entry is a new leader's no-op, or marks the end of joint consensus.
            if entry.get_entry_type() == EntryType::EntryConfChangeV2 {
                self.leave_joint()?;
                self.begin_leader_removal(entry.index);
            }
            return Ok(());
        }

        let (request, command) = RaftCommand::decode(encoded)?;
        let answer = match command {
            RaftCommand::Members(changes) => self.apply_members(&changes, &entry),
            command => {
                self.sweeping |= matches!(command, RaftCommand::Compact(_));
                if let RaftCommand::Revoke(id) = command {
                    self.expiring.remove(&id);
                }
                command.apply(state, now)
            }
        };

        // Every member applies the command, but only its proposer has a client that waits for it.
        if request.member == self.id && request.nonce == self.nonce {
            self.proposals.remove(request.number);
            self.results.push((request.number, answer));
        }
        Ok(())
    }

    fn apply_members(&mut self, changes: &[MemberChange], entry: &Entry) -> Result<CommandResult> {
        let next = self.members().with_changes(changes)?;
        if conf_change(changes).is_some() {
            let change = ConfChangeV2::parse_from_bytes(&entry.data).map_err(|_| conf_change_rejected())?;
            let conf = self.node.apply_conf_change(&change).map_err(|_| conf_change_rejected())?;
            self.node.mut_store().applied.conf = conf;
            self.invalidate_read_lease();
        }
        self.node.mut_store().applied.members = next;
        self.begin_leader_removal(entry.index);
        Ok(CommandResult::Members)
    }

    /// Leaves joint consensus. Idempotent, because two successive leaders may each have proposed it.
    fn leave_joint(&mut self) -> Result<()> {
        if self.node.store().applied.conf.voters_outgoing.is_empty() {
            return Ok(());
        }
        let left = self.node.apply_conf_change(&ConfChangeV2::default());
        let conf = left.map_err(|error| Error::corrupt(error.to_string()))?;
        self.node.mut_store().applied.conf = conf;
        self.invalidate_read_lease();
        Ok(())
    }
}

fn conf_change_rejected() -> Error {
    Error::Unavailable { reason: "membership change was rejected".into() }
}

/// Converts membership changes to the `raft` crate's `ConfChangeV2`. Returns `None` if only names and URLs change.
pub(super) fn conf_change(changes: &[MemberChange]) -> Option<ConfChangeV2> {
    let mut steps = Vec::new();
    for change in changes {
        let (change_type, node_id) = match change {
            MemberChange::Add(member) if member.learner => (ConfChangeType::AddLearnerNode, member.id),
            MemberChange::Add(member) => (ConfChangeType::AddNode, member.id),
            MemberChange::Promote(id) => (ConfChangeType::AddNode, *id),
            MemberChange::Remove(id) => (ConfChangeType::RemoveNode, *id),
            MemberChange::Update(_) => continue,
        };
        let mut step = ConfChangeSingle { node_id, ..ConfChangeSingle::default() };
        step.set_change_type(change_type);
        steps.push(step);
    }

    if steps.is_empty() {
        return None;
    }
    Some(ConfChangeV2 { changes: steps.into(), ..ConfChangeV2::default() })
}

/// Adds the store changes applied since the last batch to `batch`. Keeps only the last change per key: a
/// lease or metadata record may have been created and deleted in between, and a batch must not contain a key
/// twice.
pub(in crate::raft) fn put_changes(state: &mut MvccState, batch: &mut Batch) {
    let (_, changes) = state.take_changes();
    let mut last = BTreeMap::new();
    for (index, change) in changes.iter().enumerate() {
        if let Some(record_id) = dedup_key(change) {
            last.insert(record_id, index);
        }
    }
    for (index, change) in changes.iter().enumerate() {
        if dedup_key(change).is_none_or(|record_id| last.get(&record_id) == Some(&index)) {
            change.encode(batch);
        }
    }
}

/// An on-disk record that can be written more than once.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum RecordId<'a> {
    Format,
    Compaction,
    Lease(i64),
    Metadata(&'a Bytes),
}

/// Returns the deduplication key of a change whose record can be written more than once.
fn dedup_key(change: &MvccChange) -> Option<RecordId<'_>> {
    match change {
        MvccChange::Grant { id, .. } | MvccChange::Revoke { id } => Some(RecordId::Lease(*id)),
        MvccChange::Compact { .. } => Some(RecordId::Compaction),
        MvccChange::Format => Some(RecordId::Format),
        MvccChange::Record { key, .. } => Some(RecordId::Metadata(key)),
        // Each version of a key is written only once.
        MvccChange::Write { .. } | MvccChange::Drop { .. } => None,
    }
}
