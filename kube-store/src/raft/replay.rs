//! Applies a stopped member's Raft log to its store.
//!
//! A write is acknowledged once its log entry is durable. The store's records and the commit index follow with a
//! later sync, so after a crash any entry may be an acknowledged write, and all are applied.

use raft::prelude::EntryType;
use tokio::time::Instant;

use super::command::RaftCommand;
use super::record::{self, PersistedRaftState};
use crate::Result;
use crate::engine::Engine;
use crate::mvcc::MvccState;

/// Loads the store in `engine`, with the writes that are only in the Raft log, if it has one.
#[cfg(feature = "server")]
pub(crate) fn load_replayed(engine: &dyn Engine, now: Instant) -> Result<MvccState> {
    replay(engine, &record::load(engine)?, now)
}

/// Loads the store in `engine`, and applies the unapplied entries of `raft` except for membership changes.
pub(super) fn replay(engine: &dyn Engine, raft: &PersistedRaftState, now: Instant) -> Result<MvccState> {
    let mut state = MvccState::load_prefixes(engine, &record::STORE_PREFIXES, now)?;

    for entry in raft.entries.iter().filter(|entry| entry.index > raft.applied.position.index) {
        if entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty() {
            let (_, command) = RaftCommand::decode(entry.data.clone())?;
            // An error is the response to the command's proposer, and the same on every member.
            let _response = command.apply(&mut state, now);
            state.publish(i64::MAX);
        }
    }
    Ok(state)
}
