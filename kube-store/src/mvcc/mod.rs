//! The MVCC state machine: every key with its retained history, the event log, and leases. It is synchronous
//! and does no I/O; a driver locks it, persists its changes and wakes watchers.
//!
//! Three revisions matter. `head` is the last applied transaction, against which the next one is evaluated.
//! `visible` is the last durable revision, and the newest that readers and watchers see. `compacted` is the
//! start of the history. Old versions are retained anyway, so reading at `visible` while `head` runs ahead
//! costs nothing, and syncing one batch overlaps with evaluating the next.

mod apply;
mod compact;
#[cfg(feature = "raft")]
mod dump;
mod history;
mod lease;
mod load;
mod loaded_versions;
mod log;
mod metadata;
mod pack;
mod quota;
mod record;
mod scan;
mod state;
mod sub_revisions;
mod version;

pub(crate) use compact::MAX_COMPACTION_STEP;
#[cfg(feature = "raft")]
pub(crate) use dump::StateDump;
#[cfg(feature = "raft")]
pub(crate) use load::StateLoader;
pub(crate) use quota::{BYTES_PER_KEY, LARGE_WRITE_BYTES, LiveQuota, growth};
pub(crate) use record::MvccChange;
#[cfg(any(test, feature = "testing"))]
pub(crate) use record::checksum;
pub(crate) use scan::{RangeCountCache, RangeScan};
pub(crate) use state::MvccState;
pub(crate) use sub_revisions::SubRevisionScan;
#[cfg(feature = "server")]
pub(crate) use version::StoredKeyVersion;

#[cfg(test)]
mod tests;
