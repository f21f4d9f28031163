//! Snapshots in etcd's format.
//! [`EmbeddedStore::restore`](crate::EmbeddedStore::restore) restores them.
//!
//! Requires the `server` feature.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::BufWriter;
use std::path::Path;

use bytes::Bytes;
use tokio::time::Instant;

use super::checksum;
use super::history::MvccHistorySnapshot;
use crate::driver::MvccDriver;
use crate::engine::{Batch, Engine, has_prefix};
use crate::etcd::r#gen::etcdserverpb::LeaseRecord;
use crate::mvcc::{MvccChange, MvccState};
use crate::{AutoCompaction, Config, Error, Metadata, Result, Revision, Store};

#[cfg(feature = "etcd")]
pub use super::download::download_without_history;
pub use super::history::History;
pub use super::restore::read_prefixes;

/// Writes a snapshot of `engine`, which holds a standalone store or a Raft member's data, to an empty file
/// that is open for reading and writing. Returns the revision, and does not modify the engine.
///
/// A member's snapshot includes every write in its Raft log, because any of them may have been acknowledged.
pub async fn save(engine: impl Engine, file: File, history: History) -> Result<Revision> {
    let now = Instant::now();
    let state = crate::blocking::run(move || load_state(&engine, now)).await??;

    // The history is exported through the `Store` trait, so serve the state from a temporary store.
    let config = Config { auto_compaction: AutoCompaction::Off, pack: false, ..Config::default() };
    let store = MvccDriver::start(state, config);
    let (history, leases) = MvccHistorySnapshot::read_with_leases(&store, history).await?;
    let records = store.records().await?;
    write_file(file, history, leases, records).await
}

/// Loads the state of a standalone store, or that of a Raft member with its whole log applied. Blocks.
fn load_state(engine: &dyn Engine, now: Instant) -> Result<MvccState> {
    /// The key that a Raft member has while it installs a snapshot.
    const INSTALL_MARKER_KEY: &[u8] = b"rs";

    if has_prefix(engine, INSTALL_MARKER_KEY) {
        return Err(Error::Unavailable {
            reason: "the member was stopped while it received a snapshot".into(),
        });
    }

    #[cfg(feature = "raft")]
    {
        crate::raft::load_replayed(engine, now)
    }
    #[cfg(not(feature = "raft"))]
    {
        const LOG_ENTRY_PREFIX: &[u8] = b"re";

        if has_prefix(engine, LOG_ENTRY_PREFIX) {
            let reason = "reading a member's Raft log needs the feature `raft`".into();
            return Err(Error::Unavailable { reason });
        }
        MvccState::load_prefixes(engine, &MvccState::PREFIXES, now)
    }
}

/// Writes the keys of any `store` at one revision, with their leases, to an empty file that is open for reading and
/// writing. Returns the revision. The store may be in use. History and metadata records are left out.
pub async fn save_current(store: &dyn Store, file: File) -> Result<Revision> {
    let (current, leases) = MvccHistorySnapshot::read_with_leases(store, History::Omitted).await?;
    write_file(file, current, leases, BTreeMap::new()).await
}

async fn write_file(
    file: File,
    history: MvccHistorySnapshot,
    leases: Vec<LeaseRecord>,
    records: BTreeMap<Bytes, Bytes>,
) -> Result<Revision> {
    let revision = history.revision;
    let written = crate::blocking::run(move || {
        let out = history.write(BufWriter::new(file), &leases, &records)?;
        checksum::append(out.into_inner()?)
    })
    .await?;
    written.map_err(Error::storage)?;
    Ok(revision)
}

/// Verifies the SHA-256 at the end of a snapshot. Returns the SHA-256 of the whole file in hexadecimal, from the same
/// pass. Blocks.
///
/// # Errors
/// [`Error::Corrupt`] if the file is truncated, corrupt or not a snapshot.
pub fn verify(file: &Path) -> Result<String> {
    checksum::verify(&File::open(file).map_err(Error::storage)?).map(hex::encode)
}

/// Raises the revision of a restored store by `by` and marks all history as compacted, so that watchers of
/// the original store must relist instead of resuming in a diverged history. Returns the new revision.
/// Blocks.
#[doc(alias("bump-revision", "mark-compacted"))]
pub fn bump_revision(engine: &mut dyn Engine, by: u64) -> Result<Revision> {
    let revision = MvccState::load(engine, Instant::now())?.bumped_revision(by)?;
    let mut batch = Batch::default();
    MvccChange::Compact { revision }.encode(&mut batch);
    engine.commit(&batch).map_err(Error::storage)?;
    Ok(revision)
}
