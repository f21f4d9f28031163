//! Transactions: evaluate comparisons, then run the success or the failure operations in a single revision.

use bytes::Bytes;

use crate::{KeyRange, KeyValue, RangeRequest, RangeResponse, Revision};

/// A transaction: if all `compares` hold, it executes `success`, otherwise `failure`, atomically and in one revision
/// however many operations write. A key may be modified only once.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use kube_store::{Compare, DeleteRequest, MemoryStore, PutRequest, Store, StoreExt, TxnRequest};
///
/// let store = MemoryStore::new();
/// store.put("/queued/backup", "").await?;
///
/// let claim = TxnRequest::default()
///     .when(Compare::exists("/queued/backup"))
///     .and_then(DeleteRequest::key("/queued/backup"))
///     .and_then(PutRequest::new("/running/backup", "worker-1"));
/// assert!(store.txn(claim.clone()).await?.succeeded);
/// assert!(!store.txn(claim).await?.succeeded);
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TxnRequest {
    /// Comparisons against the state before the transaction. An empty list counts as success.
    pub compares: Vec<Compare>,
    /// The operations to run, in order, if all comparisons hold.
    pub success: Vec<Op>,
    /// The operations to run, in order, if any comparison fails.
    pub failure: Vec<Op>,
}

/// One operation of a transaction. A range sees the effects of earlier puts and deletes in the transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op {
    /// Reads a range of keys.
    Range(RangeRequest),
    /// Writes a key.
    Put(PutRequest),
    /// Deletes a range of keys.
    Delete(DeleteRequest),
    /// A nested transaction; its comparisons also see the state before the outermost transaction.
    Txn(Box<TxnRequest>),
}

/// A request to write one key.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use std::time::Duration;
/// use kube_store::{LeaseRequest, MemoryStore, PutRequest, Store, StoreExt};
///
/// let store = MemoryStore::new();
/// store.lease(LeaseRequest::Grant { id: 7, ttl: Duration::from_secs(3600) }).await?;
/// store.put_with(PutRequest::new("/workers/a", "ready").with_lease(7)).await?;
///
/// store.lease(LeaseRequest::Revoke { id: 7 }).await?;
/// assert!(store.get("/workers/a").await?.is_none());
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PutRequest {
    /// The key to write. Must not be empty.
    pub key: Bytes,
    /// The value to write.
    pub value: Bytes,
    /// The lease to attach the key to, 0 for none. A put without a lease detaches the key.
    pub lease: i64,
    /// Whether to return the previous key-value pair.
    pub prev_kv: bool,
    /// Whether to keep the key's current value. The key must exist.
    pub ignore_value: bool,
    /// Whether to keep the key's current lease. The key must exist.
    pub ignore_lease: bool,
}

/// A request to delete a range of keys. Deleting nothing succeeds and does not create a revision.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use kube_store::{DeleteRequest, MemoryStore, StoreExt};
///
/// let store = MemoryStore::new();
/// store.put("/jobs/backup", "done").await?;
///
/// let deleted = store.delete_with(DeleteRequest::prefix("/jobs/").with_prev()).await?;
/// assert_eq!(deleted.prev[0].value, "done");
/// # Ok(())
/// # }
/// ```
#[doc(alias = "DeleteRangeRequest")]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeleteRequest {
    /// The keys to delete.
    pub range: KeyRange,
    /// Whether to return the deleted key-value pairs.
    pub prev_kv: bool,
}

/// A comparison that must hold for every key in a range. An empty range is compared as a key whose version, revisions
/// and lease are 0; a value comparison then fails.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Compare {
    /// The keys to compare.
    pub range: KeyRange,
    /// The field to compare, and the value to compare it with.
    pub target: CompareTarget,
    /// The comparison operator, with the stored value on the left.
    pub op: CompareOp,
}

/// The field that a comparison reads, and the value to compare it with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CompareTarget {
    /// Compares the key's value.
    Value(Bytes),
    /// Compares the key's version, the number of puts since it was created.
    Version(i64),
    /// Compares the revision at which the key was created.
    CreateRevision(Revision),
    /// Compares the revision at which the key was last modified.
    ModRevision(Revision),
    /// Compares the ID of the key's lease.
    Lease(i64),
}

/// The operator of a comparison, with the stored value on the left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompareOp {
    /// The stored value equals the given one.
    Equal,
    /// The stored value differs from the given one.
    NotEqual,
    /// The stored value is greater than the given one.
    Greater,
    /// The stored value is less than the given one.
    Less,
}

/// The response to a [`TxnRequest`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TxnResponse {
    /// The revision of the transaction, or the current revision if it changed nothing.
    pub revision: Revision,
    /// Whether all comparisons held.
    pub succeeded: bool,
    /// One result per operation of the executed branch.
    pub results: Vec<OpResult>,
}

/// Result of one [`Op`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OpResult {
    /// The result of a range.
    Range(RangeResponse),
    /// The result of a put.
    Put(PutResponse),
    /// The result of a delete.
    Delete(DeleteResponse),
    /// The result of a nested transaction.
    Txn(TxnResponse),
}

/// The response to a put.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PutResponse {
    /// The revision of the transaction.
    pub revision: Revision,
    /// The previous key-value pair, if the key existed and `prev_kv` was set.
    pub prev: Option<KeyValue>,
}

/// The response to a delete.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeleteResponse {
    /// The revision of the transaction, or the preceding revision if the transaction has changed nothing so far.
    pub revision: Revision,
    /// Number of keys deleted.
    pub deleted: u64,
    /// The deleted key-value pairs, if `prev_kv` was set.
    pub prev: Vec<KeyValue>,
}

impl TxnRequest {
    /// Creates an unconditional transaction of `ops`.
    pub fn of(ops: impl IntoIterator<Item = Op>) -> Self {
        Self { success: ops.into_iter().collect(), ..Self::default() }
    }

    /// Adds a comparison to the transaction.
    #[must_use]
    pub fn when(mut self, compare: Compare) -> Self {
        self.compares.push(compare);
        self
    }

    /// Adds an operation to the success branch.
    #[must_use]
    pub fn and_then(mut self, op: impl Into<Op>) -> Self {
        self.success.push(op.into());
        self
    }

    /// Adds an operation to the failure branch.
    #[must_use]
    pub fn or_else(mut self, op: impl Into<Op>) -> Self {
        self.failure.push(op.into());
        self
    }

    /// Returns whether both branches contain only reads.
    pub fn is_read_only(&self) -> bool {
        self.success.iter().chain(&self.failure).all(|op| match op {
            Op::Range(_) => true,
            Op::Put(_) | Op::Delete(_) => false,
            Op::Txn(txn) => txn.is_read_only(),
        })
    }
}

impl PutRequest {
    /// Creates a put of `value` at `key`.
    pub fn new(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        Self { key: key.into(), value: value.into(), ..Self::default() }
    }

    /// Attaches the key to a lease.
    #[must_use]
    pub fn with_lease(mut self, lease: i64) -> Self {
        self.lease = lease;
        self
    }

    /// Requests the previous key-value pair (`prev_kv`).
    #[must_use]
    pub fn with_prev(mut self) -> Self {
        self.prev_kv = true;
        self
    }
}

impl DeleteRequest {
    /// Deletes the keys of `range`.
    pub fn new(range: KeyRange) -> Self {
        Self { range, prev_kv: false }
    }

    /// Deletes one key.
    pub fn key(key: impl Into<Bytes>) -> Self {
        Self::new(KeyRange::Key(key.into()))
    }

    /// Deletes all keys that start with `prefix`.
    pub fn prefix(prefix: impl Into<Bytes>) -> Self {
        Self::new(KeyRange::Prefix(prefix.into()))
    }

    /// Requests the deleted key-value pairs (`prev_kv`).
    #[must_use]
    pub fn with_prev(mut self) -> Self {
        self.prev_kv = true;
        self
    }
}

impl Compare {
    /// Holds when the mod revision of `key` is `revision`. 0 means that the key does not exist.
    pub fn mod_revision_eq(key: impl Into<Bytes>, revision: Revision) -> Self {
        Self::key(key, CompareTarget::ModRevision(revision), CompareOp::Equal)
    }

    /// Holds when `key` does not exist.
    pub fn absent(key: impl Into<Bytes>) -> Self {
        Self::mod_revision_eq(key, 0)
    }

    /// Holds when `key` exists.
    pub fn exists(key: impl Into<Bytes>) -> Self {
        Self::key(key, CompareTarget::ModRevision(0), CompareOp::Greater)
    }

    /// Holds when `key` has this value.
    pub fn value_eq(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        Self::key(key, CompareTarget::Value(value.into()), CompareOp::Equal)
    }

    /// Creates a comparison on a single key.
    pub fn key(key: impl Into<Bytes>, target: CompareTarget, op: CompareOp) -> Self {
        Self { range: KeyRange::Key(key.into()), target, op }
    }

    /// Returns whether the comparison holds for `kv`, where `None` is a missing key.
    pub fn holds(&self, kv: Option<&KeyValue>) -> bool {
        let number = |f: fn(&KeyValue) -> i64| kv.map_or(0, f);
        let ordering = match &self.target {
            CompareTarget::Value(given) => match kv {
                Some(kv) => kv.value.cmp(given),
                None => return false,
            },
            CompareTarget::Version(given) => number(|kv| kv.version).cmp(given),
            CompareTarget::CreateRevision(given) => number(|kv| kv.create_revision).cmp(given),
            CompareTarget::ModRevision(given) => number(|kv| kv.mod_revision).cmp(given),
            CompareTarget::Lease(given) => number(|kv| kv.lease).cmp(given),
        };
        match self.op {
            CompareOp::Equal => ordering.is_eq(),
            CompareOp::NotEqual => ordering.is_ne(),
            CompareOp::Greater => ordering.is_gt(),
            CompareOp::Less => ordering.is_lt(),
        }
    }
}

impl From<PutRequest> for Op {
    fn from(put: PutRequest) -> Self {
        Self::Put(put)
    }
}

impl From<DeleteRequest> for Op {
    fn from(delete: DeleteRequest) -> Self {
        Self::Delete(delete)
    }
}

impl From<RangeRequest> for Op {
    fn from(range: RangeRequest) -> Self {
        Self::Range(range)
    }
}

impl From<TxnRequest> for Op {
    fn from(txn: TxnRequest) -> Self {
        Self::Txn(Box::new(txn))
    }
}
