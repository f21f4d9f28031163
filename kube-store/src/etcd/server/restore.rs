//! Restores an etcd snapshot (a bbolt file) into a storage engine.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Read, Seek};
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use tokio::time::Instant;

use super::bolt::read::BoltReader;
use super::checksum;
use super::history::{FINISHED_COMPACT_KEY, KEY_BUCKET, LEASE_BUCKET, META_BUCKET, SCHEDULED_COMPACT_KEY};
use crate::engine::{Batch, Engine};
use crate::etcd::r#gen::etcdserverpb as pb;
use crate::mvcc::{MvccChange, MvccState};
use crate::{Error, KeyValue, Result, Revision};

/// The buckets that are restored as metadata records. The member and cluster buckets are skipped.
const RECORD_BUCKETS: [&str; 4] = ["alarm", "auth", "authRoles", "authUsers"];

/// The number of restored bytes after which a batch is committed to the storage engine.
const BATCH_BYTES: usize = 4 << 20;
/// The estimated size of a change in a batch, apart from its key and value.
const CHANGE_OVERHEAD_BYTES: usize = 64;
const READ_BUFFER_BYTES: usize = 64 << 10;

/// Whether a snapshot must end with its integrity hash.
///
/// Requires the `server` feature.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SnapshotCheck {
    /// The hash is required, as `etcdctl snapshot save` writes it.
    Required,
    /// The hash is not checked, as for a database file copied from etcd's data directory.
    #[doc(alias = "skip-hash-check")]
    Skipped,
}

/// Restores `snapshot` into an empty engine and returns its revision.
pub(crate) fn restore(snapshot: &Path, check: SnapshotCheck, engine: &mut dyn Engine) -> Result<Revision> {
    let file = File::open(snapshot).map_err(Error::storage)?;
    let length = checked_length(&file, check)?;

    ensure_empty(engine).map_err(Error::storage)?;

    import_database(BufReader::with_capacity(READ_BUFFER_BYTES, file), length, engine)?;
    // Load the restored state to detect inconsistencies.
    MvccState::load(engine, Instant::now()).map(|state| state.head())
}

/// Fails with `AlreadyExists` at the engine's first entry, if it has any.
fn ensure_empty(engine: &dyn Engine) -> std::io::Result<()> {
    let mut is_empty = true;
    let scanned = engine.scan(&[], &mut |_, _| {
        is_empty = false;
        // An error is the only way to stop a scan.
        Err(std::io::ErrorKind::AlreadyExists.into())
    });
    if !is_empty {
        return Err(std::io::Error::new(
            std::io::ErrorKind::AlreadyExists,
            "the data directory is not empty",
        ));
    }
    scanned
}

/// Verifies the snapshot's SHA-256 if required, and returns the file's length.
fn checked_length(file: &File, check: SnapshotCheck) -> Result<u64> {
    if check == SnapshotCheck::Required {
        checksum::verify(file)?;
    }
    Ok(file.metadata().map_err(Error::storage)?.len())
}

/// Returns the current values of a snapshot's keys that start with one of `prefixes`, without loading the others.
/// Does not verify the checksum. Blocks.
///
/// # Errors
/// [`Error::Corrupt`] if the file is truncated or not a snapshot.
pub fn read_prefixes(snapshot: &Path, prefixes: &[&str]) -> Result<BTreeMap<Bytes, Bytes>> {
    let file = File::open(snapshot).map_err(Error::storage)?;
    let length = file.metadata().map_err(Error::storage)?.len();
    let mut values = BTreeMap::new();

    // The bucket is ordered by revision, so a key's last entry is its current one.
    BoltReader::open(BufReader::new(file), length)?.visit(
        KEY_BUCKET.as_bytes(),
        &mut |revision, value| {
            let kv = pb::KeyValue::decode(value).map_err(|error| Error::corrupt(error.to_string()))?;
            if parse_revision(revision)?.deleted {
                values.remove(&kv.key);
            } else if prefixes.iter().any(|prefix| kv.key.starts_with(prefix.as_bytes())) {
                values.insert(kv.key, kv.value);
            }
            Ok(())
        },
    )?;
    Ok(values)
}

/// Reads all entries of a snapshot by bucket. Fails if the checksum is wrong.
#[cfg(any(test, feature = "testing"))]
pub(crate) fn snapshot_entries(snapshot: &Path) -> Result<BTreeMap<Vec<u8>, BucketEntries>> {
    let file = File::open(snapshot).map_err(Error::storage)?;
    let length = checked_length(&file, SnapshotCheck::Required)?;
    let mut reader = BoltReader::open(BufReader::new(file), length)?;
    let mut all = BTreeMap::new();
    for bucket in reader.buckets()? {
        let mut entries = BucketEntries::new();
        reader.visit(&bucket, &mut |key, value| {
            entries.push((key.to_vec(), value.to_vec()));
            Ok(())
        })?;
        all.insert(bucket, entries);
    }
    Ok(all)
}

/// A bucket's keys and values, in key order.
#[cfg(any(test, feature = "testing"))]
pub(crate) type BucketEntries = Vec<(Vec<u8>, Vec<u8>)>;

/// Converts every entry of a bbolt database to a change and commits them to `engine`.
pub(crate) fn import_database(source: impl Read + Seek, length: u64, engine: &mut dyn Engine) -> Result<()> {
    let mut reader = BoltReader::open(source, length)?;
    let mut sink = RestoreBatchWriter { engine, batch: Batch::default(), bytes: 0 };
    sink.add(&MvccChange::Format)?;

    // A compaction that was scheduled but has not finished counts as done.
    let mut compacted = 0;
    reader.visit(META_BUCKET.as_bytes(), &mut |key, value| {
        if [SCHEDULED_COMPACT_KEY.as_bytes(), FINISHED_COMPACT_KEY.as_bytes()].contains(&key) {
            compacted = compacted.max(parse_revision(value)?.main);
        }
        Ok(())
    })?;
    if compacted > 0 {
        sink.add(&MvccChange::Compact { revision: compacted })?;
    }
    reader.visit(LEASE_BUCKET.as_bytes(), &mut |_, value| sink.add(&decode_lease(value)?))?;
    for bucket in RECORD_BUCKETS {
        reader.visit(bucket.as_bytes(), &mut |key, value| {
            let key = [bucket.as_bytes(), b"/", key].concat().into();
            sink.add(&MvccChange::Record { key, value: Some(Bytes::copy_from_slice(value)) })
        })?;
    }
    let found =
        reader.visit(KEY_BUCKET.as_bytes(), &mut |key, value| sink.add(&decode_version(key, value)?))?;
    if !found {
        return Err(Error::corrupt("snapshot has no key bucket"));
    }
    sink.commit()
}

struct RestoreBatchWriter<'a> {
    engine: &'a mut dyn Engine,
    batch: Batch,
    bytes: usize,
}

impl RestoreBatchWriter<'_> {
    fn add(&mut self, change: &MvccChange) -> Result<()> {
        change.encode(&mut self.batch);
        self.bytes += match change {
            MvccChange::Write { kv, .. } => kv.bytes() + CHANGE_OVERHEAD_BYTES,
            _ => CHANGE_OVERHEAD_BYTES,
        };
        if self.bytes < BATCH_BYTES { Ok(()) } else { self.commit() }
    }

    fn commit(&mut self) -> Result<()> {
        self.engine.commit(&self.batch).map_err(Error::storage)?;
        self.batch.clear();
        self.bytes = 0;
        Ok(())
    }
}

struct BoltRevisionKey {
    main: Revision,
    sub: u32,
    deleted: bool,
}

impl BoltRevisionKey {
    /// Decodes the main revision, `_` and the sub-revision. A trailing `t` marks a tombstone.
    fn decode(key: &[u8]) -> Option<Self> {
        let (main, rest) = key.split_first_chunk()?;
        let (sub, suffix) = rest.strip_prefix(b"_")?.split_first_chunk()?;

        let main = Revision::from_be_bytes(*main);
        if main <= 0 {
            return None;
        }
        let sub = u32::try_from(i64::from_be_bytes(*sub)).ok()?;
        let deleted = match suffix {
            b"" => false,
            b"t" => true,
            _ => return None,
        };
        Some(Self { main, sub, deleted })
    }
}

/// Parses a revision in the key format of etcd's `key` bucket.
fn parse_revision(key: &[u8]) -> Result<BoltRevisionKey> {
    BoltRevisionKey::decode(key)
        .ok_or_else(|| Error::corrupt(format!("invalid revision {}", key.escape_ascii())))
}

fn decode_version(key: &[u8], value: &[u8]) -> Result<MvccChange> {
    let BoltRevisionKey { main, sub, deleted } = parse_revision(key)?;
    let kv = pb::KeyValue::decode(value).map_err(|error| Error::corrupt(error.to_string()))?;
    let is_consistent = !kv.key.is_empty() && (deleted || (kv.mod_revision == main && kv.version > 0));
    if !is_consistent {
        return Err(Error::corrupt(format!("inconsistent key-value at revision {main}")));
    }

    let kv = if deleted {
        KeyValue { key: kv.key, mod_revision: main, ..KeyValue::default() }
    } else {
        KeyValue {
            key: kv.key,
            value: kv.value,
            create_revision: kv.create_revision,
            mod_revision: main,
            version: kv.version,
            lease: kv.lease,
        }
    };
    Ok(MvccChange::Write { sub, kv })
}

fn decode_lease(value: &[u8]) -> Result<MvccChange> {
    let lease = pb::LeaseRecord::decode(value).map_err(|error| Error::corrupt(error.to_string()))?;
    let seconds = u64::try_from(lease.ttl).unwrap_or(0).max(1);
    Ok(MvccChange::Grant { id: lease.id, ttl: Duration::from_secs(seconds), left: None })
}
