//! The `Store` trait, which every storage backend implements.

use std::fmt::Debug;

use async_trait::async_trait;

use crate::{
    Error, LeaseRequest, LeaseResponse, Maintenance, Metadata, RangeRequest, RangeResponse, Result, Revision,
    TxnRequest, TxnResponse, WatchRequest, WatchStream,
};

/// A versioned, watchable key-value store.
///
/// - **Total order.** Every transaction that changes something gets the next revision; only
///   [`Maintenance::raise_revision`] leaves a gap. Operations are linearizable:
///   every call sees the effects of all calls that completed before it, through any handle on the same data.
/// - **Bytes.** Keys and values are arbitrary bytes, and keys are ordered as byte strings. A value may have 1 MiB and
///   more. A range without a limit returns all its keys, however many.
/// - **Durability.** An acknowledged write survives a crash, if the store is persistent at all. Nothing is readable or
///   reported to a watcher before it is durable.
/// - **Watches** report each matching change exactly once, in order of revisions, all events of a revision together.
/// - **Cancellation.** If the future of a write is dropped, the write may or may not be applied; a read has no effect.
/// - **Validation.** An invalid request fails with [`Error::Invalid`] and has no effect. Begin each method with
///   `request.validate()?`, such as [`TxnRequest::validate`]. A store may also limit the size of a request.
/// - **Compaction** is the caller's job: the API server calls [`compact`](Self::compact) every five minutes. A store need
///   not discard history by itself, but it may, as those of this crate do ([`Config`](crate::Config)).
///
/// Test an implementation with `testing::conformance`, and a persistent one also with `testing::database_checks`.
/// [`Compare::holds`](crate::Compare::holds), [`KeyRange::contains`](crate::KeyRange::contains),
/// [`RangeRequest::matches_revision_filters`] and [`Sort::apply`](crate::Sort::apply) evaluate the parts of a request.
///
/// This store counts the transactions of another. A wrapper for production forwards the provided methods too.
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

    /// Executes a transaction atomically: after an error, none of it is applied, unless the [`Error`] says otherwise.
    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse>;

    /// Starts a watch; it is established when this returns, and misses nothing from then on (or from its start
    /// revision). Returns [`Error::Compacted`] if the start revision has been compacted.
    async fn watch(&self, request: WatchRequest) -> Result<WatchStream>;

    /// Compacts history, discarding the versions superseded at or before `revision`: reads and watches from earlier
    /// revisions get [`Error::Compacted`]. Compacting an already compacted revision returns the same error.
    async fn compact(&self, revision: Revision) -> Result<()>;

    /// Executes a lease operation.
    async fn lease(&self, request: LeaseRequest) -> Result<LeaseResponse>;

    /// Returns the store's status.
    async fn status(&self) -> Result<StoreStatus>;

    /// Returns the current revision. Stores whose full status needs a remote call override this.
    async fn head(&self) -> Result<Revision> {
        Ok(self.status().await?.revision)
    }

    /// Waits until the store has stopped for good, as after a failed sync, and returns the cause. A program should then
    /// exit, so that it is restarted. A fault that can end, such as a full disk, does not count. The default never returns.
    async fn failed(&self) -> Error {
        std::future::pending().await
    }

    /// Returns the data outside the keyspace. Without it, which is the default, an `EtcdServer` on this store has no users.
    fn metadata(&self) -> Option<&dyn Metadata> {
        None
    }

    /// Returns the operations of an administrator, of which a restore needs one. The default has none.
    fn maintenance(&self) -> Option<&dyn Maintenance> {
        None
    }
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
