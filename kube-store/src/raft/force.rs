//! Disaster recovery: turns one member into a single-member cluster, like etcd's `--force-new-cluster`.

use raft::prelude::{ConfState, Entry, EntryType};
use tokio::time::Instant;

use super::command::RaftCommand;
use super::core::apply::put_changes;
use super::members::Membership;
use super::record::{LogPosition, PersistedRaftState};
use super::replay::replay;
use super::{MemberChange, MemberInfo, record};
use crate::engine::{Batch, Engine};
use crate::mvcc::MvccChange;
use crate::{Error, Result, Revision};

/// Makes the stopped member stored in `engine` the only member of its group, and returns the removed members.
/// Blocks.
///
/// Use this function only when the quorum is permanently lost: writes that never reached this member are
/// lost. Unlike etcd, it keeps log entries that it does not know to be committed, since the lost leader may
/// have acknowledged them. The cluster ID is kept, so that a former member that returns learns of its removal
/// and stops. Former members that already have a quorum among themselves continue as a separate cluster
/// instead.
///
/// With `bump`, the same commit raises the revision and marks all history as compacted. Clients that have seen later
/// revisions on the lost members must then relist, instead of resuming a watch in a diverged history. `bump` is given
/// the revision at the end of the Raft log, and returns the increment.
///
/// # Errors
/// [`Error::Unavailable`] if the disk holds no member with complete data, [`Error::FutureRevision`] if the revision
/// would overflow, or any storage error.
pub fn force_new_cluster(
    engine: &mut dyn Engine,
    bump: Option<&dyn Fn(Revision) -> u64>,
) -> Result<Vec<MemberInfo>> {
    let mut loaded = record::load(engine)?;
    let mut batch = Batch::default();
    let others = remove_other_members(&mut loaded, &mut batch)?;

    if let Some(increment) = bump {
        // The log is applied first, because its transactions compare revisions from before the bump.
        let mut state = replay(engine, &loaded, Instant::now())?;
        if let Some(last) = loaded.entries.last() {
            loaded.applied.position = LogPosition { term: last.term, index: last.index };
            loaded.hard_state.commit = last.index;
        }
        let revision = state.bumped_revision(increment(state.head()))?;
        state.queue_change(MvccChange::Compact { revision });
        put_changes(&mut state, &mut batch);
        record::put_hard_state(&mut batch, &loaded.hard_state);
    }

    record::put_applied(&mut batch, &loaded.applied);
    engine.commit(&batch).map_err(Error::storage)?;
    Ok(others)
}

/// Removes the other members from the applied state, and erases pending membership changes through `batch`.
fn remove_other_members(loaded: &mut PersistedRaftState, batch: &mut Batch) -> Result<Vec<MemberInfo>> {
    let applied = &mut loaded.applied;
    let Some(own) = loaded.identity.and_then(|(_, id)| applied.members.all.remove(&id)) else {
        let reason = "the data directory holds no member with a complete copy of the data";
        return Err(Error::Unavailable { reason: reason.into() });
    };

    let Membership { all, mut removed } = std::mem::take(&mut applied.members);
    let mut others: Vec<MemberInfo> = all.into_values().collect();
    // An unapplied membership change becomes an empty entry, or it would bring other members back.
    for entry in &loaded.entries {
        if entry.index > applied.position.index && entry.get_entry_type() != EntryType::EntryNormal {
            others.extend(members_added_by(entry)?);
            record::put_entry(batch, &Entry { index: entry.index, term: entry.term, ..Entry::default() });
        }
    }

    removed.extend(others.iter().map(|member| member.id).filter(|id| *id != own.id));
    applied.conf = ConfState { voters: vec![own.id], ..ConfState::default() };
    applied.members = Membership { removed, ..Membership::new([MemberInfo { learner: false, ..own }]) };
    record::delete_lost_position(batch);
    Ok(others)
}

fn members_added_by(entry: &Entry) -> Result<Vec<MemberInfo>> {
    if entry.context.is_empty() {
        return Ok(Vec::new());
    }
    let (_, RaftCommand::Members(changes)) = RaftCommand::decode(entry.context.clone())? else {
        return Ok(Vec::new());
    };

    let mut added = Vec::new();
    for change in changes {
        if let MemberChange::Add(member) = change {
            added.push(member);
        }
    }
    Ok(added)
}
