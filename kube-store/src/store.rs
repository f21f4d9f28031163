//! The `Store` trait, which every storage backend implements.

use std::collections::BTreeMap;
use std::fmt::Debug;

use async_trait::async_trait;
use bytes::Bytes;

use crate::{
    Error, InvalidRequest, LeaseRequest, LeaseResponse, RangeRequest, RangeResponse, Result, Revision,
    TxnRequest, TxnResponse, WatchRequest, WatchStream,
};

/// A versioned, watchable key-value store.
///
/// - **Total order.** Every transaction that changes something gets the next revision; only
///   [`raise_revision`](Self::raise_revision) leaves a gap. Operations are linearizable:
///   every call sees the effects of all calls that completed before it.
/// - **Durability.** An acknowledged write survives a crash, if the store is persistent at all. Nothing is readable or
///   reported to a watcher before it is durable.
/// - **Watches** report each matching change exactly once, in order of revisions, all events of a revision together.
/// - **Cancellation.** If the future of a write is dropped, the write may or may not be applied; a read has no effect.
///
/// This store counts the transactions of another. A wrapper for production forwards the provided methods too, and is
/// tested with `testing::conformance`.
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use std::sync::atomic::{AtomicU64, Ordering};
/// use kube_store::{
///     LeaseRequest, LeaseResponse, MemoryStore, RangeRequest, RangeResponse, Result, Revision, Store, StoreExt,
///     StoreStatus, TxnRequest, TxnResponse, WatchRequest, WatchStream, async_trait,
/// };
///
/// #[derive(Debug)]
/// struct Counting {
///     inner: MemoryStore,
///     txns: AtomicU64,
/// }
///
/// #[async_trait]
/// impl Store for Counting {
///     async fn txn(&self, request: TxnRequest) -> Result<TxnResponse> {
///         self.txns.fetch_add(1, Ordering::Relaxed);
///         self.inner.txn(request).await
///     }
///
///     async fn range(&self, request: RangeRequest) -> Result<RangeResponse> { self.inner.range(request).await }
///     async fn watch(&self, request: WatchRequest) -> Result<WatchStream> { self.inner.watch(request).await }
///     async fn compact(&self, revision: Revision) -> Result<()> { self.inner.compact(revision).await }
///     async fn lease(&self, request: LeaseRequest) -> Result<LeaseResponse> { self.inner.lease(request).await }
///     async fn status(&self) -> Result<StoreStatus> { self.inner.status().await }
/// }
///
/// let store = Counting { inner: MemoryStore::new(), txns: AtomicU64::new(0) };
/// store.put("color", "green").await?;
/// assert_eq!(store.get("color").await?.unwrap().value, "green");
/// assert_eq!(store.txns.load(Ordering::Relaxed), 1);
/// # Ok(())
/// # }
/// ```
#[async_trait]
pub trait Store: Send + Sync + Debug + 'static {
    /// Reads keys at the current revision, or at an earlier one that has not been compacted.
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse>;

    /// Executes a transaction.
    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse>;

    /// Starts a watch; it is established when this returns, and misses nothing from then on (or from its start
    /// revision). Returns [`Error::Compacted`] if the start revision has been compacted.
    async fn watch(&self, request: WatchRequest) -> Result<WatchStream>;

    /// Compacts history, discarding the versions superseded at or before `revision`: reads and watches from earlier
    /// revisions get [`Error::Compacted`]. Compacting an already compacted revision returns the same error.
    async fn compact(&self, revision: Revision) -> Result<()>;

    /// Executes a lease operation.
    async fn lease(&self, request: LeaseRequest) -> Result<LeaseResponse>;

    /// Writes metadata records, or deletes them with `None`, atomically and durably; returns all records afterwards.
    /// Records are outside the keyspace: they have no revisions, ranges and watches do not see them, and they hold the
    /// internal state of a server on top of the store. A store without record support rejects writes and returns none.
    async fn records(&self, changes: Vec<(Bytes, Option<Bytes>)>) -> Result<BTreeMap<Bytes, Bytes>> {
        if changes.is_empty() { Ok(BTreeMap::new()) } else { Err(InvalidRequest::NoRecords.into()) }
    }

    /// Compare-and-swap on metadata records: applies the changes only if the named record has the value `expected`
    /// (`None`: it does not exist), and returns whether it did. Meant for uncoordinated writers, such as the servers of
    /// one group's members.
    async fn swap_records(
        &self,
        expected: (Bytes, Option<Bytes>),
        changes: Vec<(Bytes, Option<Bytes>)>,
    ) -> Result<bool> {
        let _ = (expected, changes);
        Err(InvalidRequest::NoRecords.into())
    }

    /// A counter that increases on every change to the metadata records, by any writer. Caches use it to
    /// detect staleness.
    fn records_version(&self) -> u64 {
        0
    }

    /// The non-zero sub-revisions of the keys at `revision`: the zero-based index, within its transaction, of the
    /// change that last wrote each key. `None` if the store does not know them. Only an etcd API server needs this:
    /// etcd includes sub-revisions in hashes and snapshots.
    #[doc(alias = "sub_revisions")]
    async fn places(&self, _revision: Revision) -> Result<Option<BTreeMap<Bytes, u32>>> {
        Ok(None)
    }

    /// Raises the current revision to `revision` and compacts the history before it. Keys and leases are unchanged.
    /// A restore calls this while nothing else uses the store, so that no revision of the original store is reused.
    /// The new revision is durable once this returns.
    ///
    /// Returns whether the store supports this; the default does not. A `revision` at or below the current one
    /// changes nothing, so `raise_revision(0)` only asks for support.
    #[doc(alias = "bump-revision")]
    async fn raise_revision(&self, revision: Revision) -> Result<bool> {
        let _ = revision;
        Ok(false)
    }

    /// Reclaims unused disk space without blocking other operations. The stores of this crate rewrite their files, so that none
    /// holds a value that a compaction has removed.
    async fn defragment(&self) -> Result<()> {
        Ok(())
    }

    /// Returns the current revision. Stores whose full status needs a remote call override this.
    async fn head(&self) -> Result<Revision> {
        Ok(self.status().await?.revision)
    }

    /// Waits until the store has stopped for good, as after a failed sync, and returns the cause. A program should then
    /// exit, so that it is restarted. A fault that can end, such as a full disk, does not count. The default never returns.
    async fn failed(&self) -> Error {
        std::future::pending().await
    }

    /// Returns the store's status.
    async fn status(&self) -> Result<StoreStatus>;
}

/// A store's revision, sizes and health.
#[derive(Debug, Clone, Default)]
pub struct StoreStatus {
    /// The current revision.
    pub revision: Revision,
    /// The compaction revision, which is the oldest readable one. 0 if the store was never compacted or the
    /// revision is unknown.
    pub compacted: Revision,
    /// Number of keys.
    pub keys: u64,
    /// Bytes of keys and values, including retained history and bookkeeping overhead in memory.
    pub bytes: u64,
    /// The quota and its use, unless it is a configured number that applies to `bytes`.
    pub quota: Option<QuotaStatus>,
    /// The size on disk in bytes, or 0 for an in-memory store.
    pub bytes_on_disk: u64,
    /// Number of watchers.
    pub watchers: u64,
    /// Number of leases.
    pub leases: u64,
    /// The error that makes the store reject writes, if any.
    pub failure: Option<Error>,
}

/// A store's current quota, and how much of it is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuotaStatus {
    /// The bytes that count against the quota.
    pub used: u64,
    /// The quota in bytes.
    pub limit: u64,
}
