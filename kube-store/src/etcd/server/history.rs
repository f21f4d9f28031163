//! Exports a store's MVCC history in etcd's representation, for hashes and bbolt snapshots.
//!
//! It uses only the `Store` trait, so it works on every store: a range read at the compaction revision,
//! followed by a watch from there.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Seek, Write};

use bytes::Bytes;
use crc32c::{crc32c, crc32c_append};
use futures::StreamExt;
use prost::Message;

use super::bolt::write::{BoltWriter, BucketBuilder};
use super::convert;
use super::lease::seconds;
use crate::etcd::r#gen::etcdserverpb as pb;
use crate::mvcc::StoredKeyVersion;
use crate::packer::ValueCompressor;
use crate::{
    Error, KeyRange, KeyValue, LeaseRequest, LeaseResponse, OpResult, Precondition, RangeRequest,
    RangeResponse, Result, Revision, Store, TxnRequest, TxnResponse, WatchRequest,
};

/// The name of etcd's bucket of key revisions.
pub(super) const KEY_BUCKET: &str = "key";
/// The name of etcd's lease bucket.
pub(super) const LEASE_BUCKET: &str = "lease";
/// The name of etcd's metadata bucket, which includes the compaction revision.
pub(super) const META_BUCKET: &str = "meta";
/// The key of the scheduled compaction revision in [`META_BUCKET`].
pub(super) const SCHEDULED_COMPACT_KEY: &str = "scheduledCompactRev";
/// The key of the finished compaction revision in [`META_BUCKET`].
pub(super) const FINISHED_COMPACT_KEY: &str = "finishedCompactRev";

/// The buckets that etcd expects or creates, which are written even if they are empty.
const REQUIRED_BUCKETS: [&str; 8] =
    ["alarm", "auth", "authRoles", "authUsers", "cluster", "members", "members_removed", LEASE_BUCKET];

/// The page size for range reads, which bounds how many values are decompressed at once.
const PAGE_SIZE: usize = 1024;
/// How often a read of the history starts over after a compaction has overtaken it, before it leaves the history out.
const MAX_RESTARTS: usize = 5;

/// The gRPC metadata key with which a Snapshot request asks for [`History::Omitted`]. etcd ignores it.
pub(super) const OMIT_HISTORY_KEY: &str = "kube-store-omit-history";

/// Whether a snapshot has the overwritten and deleted versions of keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum History {
    /// The snapshot has every version that is not compacted, as etcd's does.
    Included,
    /// The snapshot is as if the store had just been compacted. It has only the leases that have keys.
    Omitted,
}

/// The retained history up to one revision, with compressed values.
#[derive(Debug)]
pub(super) struct MvccHistorySnapshot {
    pub(super) revision: Revision,
    pub(super) compacted: Revision,
    /// The keys that existed at the compaction revision, in the order in which they were written.
    base: Vec<KeyVersion>,
    /// The changes after the compaction revision, in order.
    changes: Vec<KeyVersion>,
}

type KeyVersion = (Bytes, StoredKeyVersion);

/// One version of a key, encoded as an entry of etcd's `key` bucket.
struct KeyBucketEntry<'a> {
    /// The key in the store.
    name: &'a Bytes,
    /// The key in the bucket, which is the version's revision.
    key: Vec<u8>,
    /// The encoded `KeyValue` message.
    value: Vec<u8>,
}

impl MvccHistorySnapshot {
    /// Reads the keys and the leases for a snapshot at the current revision.
    pub(super) async fn read_with_leases(
        store: &dyn Store,
        history: History,
    ) -> Result<(Self, Vec<pb::LeaseRecord>)> {
        match history {
            History::Included => Ok((Self::read(store, None).await?, leases(store).await?)),
            History::Omitted => {
                let current = Self::read_current(store).await?;
                let leases = current.attached_leases(store).await?;
                Ok((current, leases))
            }
        }
    }

    /// Reads the history up to `revision`, or up to the current revision if `None`.
    pub(super) async fn read(store: &dyn Store, revision: Option<Revision>) -> Result<Self> {
        match revision {
            Some(revision) => Self::read_up_to(store, revision).await,
            None => Self::read_latest(store).await,
        }
    }

    /// Reads the history up to a fixed revision. Starts over after each compaction, until one reaches that revision.
    async fn read_up_to(store: &dyn Store, revision: Revision) -> Result<Self> {
        loop {
            let status = store.status().await?;
            match Self::read_between(store, status.compacted, revision).await {
                Err(Error::Compacted { compacted }) if compacted < revision => {}
                read => return read,
            }
        }
    }

    /// Reads the history up to the current revision, or only the keys if compactions keep overtaking the read.
    async fn read_latest(store: &dyn Store) -> Result<Self> {
        for _ in 0..=MAX_RESTARTS {
            let status = store.status().await?;
            match Self::read_between(store, status.compacted, status.revision).await {
                Err(Error::Compacted { .. }) => {}
                read => return read,
            }
        }

        // A store at the limit of its history compacts all the time, so the start of the history is never read.
        tracing::debug!("compactions keep overtaking the read of the history, leaving it out");
        Self::read_current(store).await
    }

    /// Reads the keys at the current revision, without history.
    async fn read_current(store: &dyn Store) -> Result<Self> {
        // A read is linearizable, whereas the status may come from a member that lags.
        let revision = store.range(RangeRequest::key("/").count_only()).await?.revision;
        match Self::read_between(store, revision, revision).await {
            Err(Error::Compacted { .. }) => Self::read_despite_compaction(store, revision).await,
            read => read,
        }
    }

    /// Reads the keys without relying on any history: each page as it is by then, and at last, in one transaction, which
    /// keys exist and what has changed since `start`. That transaction delays writes, so this is not the first choice.
    async fn read_despite_compaction(store: &dyn Store, start: Revision) -> Result<Self> {
        let mut packer = ValueCompressor::default();
        let mut versions: BTreeMap<_, _> = read_pages(store, None, &mut packer).await?.into_iter().collect();

        let changed = RangeRequest { min_mod_revision: start + 1, ..RangeRequest::default() };
        let request = TxnRequest::of([RangeRequest::default().keys_only().into(), changed.into()]);
        let TxnResponse { revision, results, .. } = store.txn(request).await?;
        let Ok([OpResult::Range(existing), OpResult::Range(changed)]) = <[OpResult; 2]>::try_from(results)
        else {
            return Err(Error::corrupt("store response does not match the transaction"));
        };

        versions.extend(changed.kvs.into_iter().map(|kv| pack_version(kv, 0, &mut packer)));
        let mut base: Vec<_> = existing.kvs.iter().filter_map(|kv| versions.remove_entry(&kv.key)).collect();
        sort_as_written(&mut base, None);
        Ok(Self { revision, compacted: revision, base, changes: Vec::new() })
    }

    /// Reads the leases of the keys that existed at the compaction revision.
    async fn attached_leases(&self, store: &dyn Store) -> Result<Vec<pb::LeaseRecord>> {
        let mut ids: BTreeSet<_> = self.base.iter().map(|(_, version)| version.lease).collect();
        // Lease 0 stands for no lease.
        ids.remove(&0);

        let mut leases = Vec::with_capacity(ids.len());
        for id in ids {
            let ttl = match store.lease(LeaseRequest::TimeToLive { id }).await {
                Ok(LeaseResponse::TimeToLive { granted, .. }) => granted.as_secs(),
                Ok(_) => return Err(Error::corrupt("store response does not match the lease request")),
                // The lease has ended since the read. Without a record, its keys would never expire.
                Err(Error::Precondition(Precondition::LeaseNotFound(_))) => 1,
                Err(error) => return Err(error),
            };
            leases.push(pb::LeaseRecord { id, ttl: ttl.try_into().unwrap_or(i64::MAX), remaining_ttl: 0 });
        }
        Ok(leases)
    }

    async fn read_between(store: &dyn Store, compacted: Revision, revision: Revision) -> Result<Self> {
        let mut packer = ValueCompressor::default();
        let base = if compacted > 0 { read_base(store, compacted, &mut packer).await? } else { Vec::new() };
        let mut changes = Vec::new();
        // An empty store is at revision 1.
        let mut seen = compacted.max(1);
        if seen < revision {
            let mut watch = store.watch(WatchRequest::new(KeyRange::All).from_revision(seen + 1)).await?;
            while seen < revision {
                let response = watch.next().await.ok_or_else(Error::closed)??;
                seen = response.revision;
                let events = response.events.into_iter().zip(0..);
                changes.extend(events.map(|(event, sub)| pack_version(event.kv, sub, &mut packer)));
                tokio::task::coop::consume_budget().await;
            }
        }
        Ok(Self { revision, compacted, base, changes })
    }

    /// Iterates over all versions in the order in which they were written.
    fn entries(&self) -> impl Iterator<Item = KeyBucketEntry<'_>> {
        self.base.iter().chain(&self.changes).map(|(name, version)| {
            let mut key = revision_key(version.revision, version.sub.into());
            let message = if version.is_live() {
                convert::key_value(version.kv(name))
            } else {
                // etcd marks a tombstone with this suffix, and stores only the name of the deleted key.
                key.push(b't');
                pb::KeyValue { key: name.clone(), ..Default::default() }
            };
            KeyBucketEntry { name, key, value: message.encode_to_vec() }
        })
    }

    /// Computes etcd's KV hash. It covers the entries after the compaction and the earlier ones that are
    /// still current, or all entries if no live key remains.
    pub(super) fn hash(&self) -> u32 {
        let mut changed: BTreeMap<_, _> =
            self.changes.iter().map(|(key, version)| (key, version.is_live())).collect();
        let unchanged = self.base.iter().filter(|(key, _)| !changed.contains_key(key)).count();
        if unchanged == 0 && changed.values().all(|is_live| !is_live) {
            changed.clear();
        }

        let mut hash = crc32c(KEY_BUCKET.as_bytes());
        for (index, entry) in self.entries().enumerate() {
            let is_after_compaction = index >= self.base.len();
            if is_after_compaction || !changed.contains_key(entry.name) {
                hash = crc32c_append(hash, &entry.key);
                hash = crc32c_append(hash, &entry.value);
            }
        }
        hash
    }

    /// Writes a bbolt snapshot in etcd's layout. The names in `records` have the form `bucket/key`.
    pub(super) fn write<W: Write + Seek>(
        &self,
        out: W,
        leases: &[pb::LeaseRecord],
        records: &BTreeMap<Bytes, Bytes>,
    ) -> io::Result<W> {
        let mut writer = BoltWriter::new(out)?;
        let mut keys = BucketBuilder::default();
        for entry in self.entries() {
            writer.add(&mut keys, &entry.key, &entry.value)?;
        }
        writer.finish_bucket(KEY_BUCKET.as_bytes(), keys)?;

        for (name, entries) in self.metadata_buckets(leases, records) {
            let mut bucket = BucketBuilder::default();
            for (key, value) in entries {
                writer.add(&mut bucket, &key, &value)?;
            }
            writer.finish_bucket(name.as_bytes(), bucket)?;
        }
        writer.finish()
    }

    /// Builds all buckets of a bbolt snapshot except the `key` bucket.
    fn metadata_buckets(
        &self,
        leases: &[pb::LeaseRecord],
        records: &BTreeMap<Bytes, Bytes>,
    ) -> BTreeMap<String, BTreeMap<Vec<u8>, Vec<u8>>> {
        let mut buckets: BTreeMap<_, BTreeMap<_, _>> =
            REQUIRED_BUCKETS.iter().map(|name| ((*name).to_owned(), BTreeMap::new())).collect();
        for (name, value) in records {
            if let Some(slash) = name.iter().position(|byte| *byte == b'/') {
                let bucket = name.slice(..slash);
                let key = name.slice(slash + 1..);
                let bucket = String::from_utf8_lossy(&bucket).into_owned();
                buckets.entry(bucket).or_default().insert(key.to_vec(), value.to_vec());
            }
        }

        let lease_bucket = buckets.entry(LEASE_BUCKET.to_owned()).or_default();
        for lease in leases {
            lease_bucket.insert(lease.id.to_be_bytes().to_vec(), lease.encode_to_vec());
        }

        let meta = buckets.entry(META_BUCKET.to_owned()).or_default();
        meta.insert(b"consistent_index".to_vec(), self.revision.to_be_bytes().to_vec());
        if self.compacted > 0 {
            for name in [SCHEDULED_COMPACT_KEY, FINISHED_COMPACT_KEY] {
                meta.insert(name.into(), revision_key(self.compacted, 0));
            }
        }
        buckets
    }
}

fn pack_version(kv: KeyValue, sub: u32, packer: &mut ValueCompressor) -> KeyVersion {
    let (key, mut version) = StoredKeyVersion::new(kv, sub);
    version.pack(&key, packer);
    (key, version)
}

/// Reads the keys at `revision` in the order in which they were written.
async fn read_base(
    store: &dyn Store,
    revision: Revision,
    packer: &mut ValueCompressor,
) -> Result<Vec<KeyVersion>> {
    let sub_revisions = match store.metadata() {
        Some(metadata) => Some(metadata.sub_revisions(revision).await?),
        None => None,
    };
    let mut base = read_pages(store, Some(revision), packer).await?;
    sort_as_written(&mut base, sub_revisions.as_ref());
    Ok(base)
}

/// Reads all keys in key order. Without a `revision`, each page is read at the current one.
async fn read_pages(
    store: &dyn Store,
    revision: Option<Revision>,
    packer: &mut ValueCompressor,
) -> Result<Vec<KeyVersion>> {
    let mut versions = Vec::<KeyVersion>::new();
    let mut request = RangeRequest { revision, limit: PAGE_SIZE, ..RangeRequest::default() };
    loop {
        let RangeResponse { kvs, more, .. } = store.range(request.clone()).await?;
        versions.extend(kvs.into_iter().map(|kv| pack_version(kv, 0, packer)));
        if !more {
            return Ok(versions);
        }

        let next = versions.last().and_then(|(last, _)| KeyRange::Key(last.clone()).end());
        let Some(next) = next else { return Ok(versions) };
        request.range = KeyRange::From(next);
        tokio::task::yield_now().await;
    }
}

/// Sorts versions from key order into the order in which they were written. Without `sub_revisions`, the keys of each
/// transaction are numbered from 0 in key order.
fn sort_as_written(versions: &mut [KeyVersion], sub_revisions: Option<&BTreeMap<Bytes, u32>>) {
    versions.sort_by_key(|(_, version)| version.revision);
    for written in versions.chunk_by_mut(|(_, left), (_, right)| left.revision == right.revision) {
        for ((key, version), position) in written.iter_mut().zip(0..) {
            version.sub = sub_revisions.map_or(position, |known| known.get(key).copied().unwrap_or(0));
        }
        written.sort_by_key(|(_, version)| version.sub);
    }
}

/// Encodes a revision as a key of etcd's `key` bucket.
pub(super) fn revision_key(main: Revision, sub: i64) -> Vec<u8> {
    [&main.to_be_bytes()[..], b"_", &sub.to_be_bytes()].concat()
}

/// Returns all leases as etcd's lease records.
async fn leases(store: &dyn Store) -> Result<Vec<pb::LeaseRecord>> {
    let LeaseResponse::Leases(ids) = store.lease(LeaseRequest::List).await? else { return Ok(Vec::new()) };
    let mut leases = Vec::with_capacity(ids.len());
    for id in ids {
        match store.lease(LeaseRequest::TimeToLive { id }).await {
            Ok(LeaseResponse::TimeToLive { granted, remaining, .. }) => {
                leases.push(pb::LeaseRecord { id, ttl: seconds(granted), remaining_ttl: seconds(remaining) });
            }
            // Skip a lease that has expired since the listing. Its keys were deleted after the snapshot's revision.
            Ok(_) | Err(Error::Precondition(Precondition::LeaseNotFound(_))) => {}
            Err(error) => return Err(error),
        }
    }
    leases.sort_unstable_by_key(|lease| lease.id);
    Ok(leases)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::Poll;

    use super::*;
    use crate::{Config, MemoryStore, StoreExt};

    #[tokio::test]
    async fn snapshot_finishes_although_every_write_compacts() {
        for history in [History::Included, History::Omitted] {
            let store =
                MemoryStore::with_config(Config { max_history_bytes: 1, ..Config::default() }).unwrap();
            for number in 0..3 * PAGE_SIZE {
                store.put(format!("/{number:04}"), "old").await.unwrap();
            }

            let mut read = pin!(MvccHistorySnapshot::read_with_leases(&store, history));
            let mut rounds = 0;
            let snapshot = loop {
                store.delete(format!("/{rounds:04}")).await.unwrap();
                store.put("/1000", format!("{rounds}")).await.unwrap();
                store.put("/new", format!("{rounds}")).await.unwrap();
                if let Poll::Ready(read) = futures::poll!(&mut read) {
                    break read.unwrap().0;
                }
                rounds += 1;
                assert!(rounds < 500, "the snapshot does not finish");
            };

            let mut saved = Vec::from_iter(snapshot.base.iter().map(|(key, version)| version.kv(key)));
            saved.sort_by(|a, b| a.key.cmp(&b.key));
            let current = store.list("/").await.unwrap();
            assert_eq!((snapshot.revision, saved), (current.revision, current.kvs));
        }
    }
}
