//! Store errors, grouped by how the caller can recover.

use std::sync::Arc;

use bytes::Bytes;

use crate::Revision;

/// Result of a store operation.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Failure of a store operation. Unless a variant says otherwise, nothing was written.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The requested revision has been compacted, or a watcher fell behind the compaction: read the current state and
    /// resume from its revision.
    #[error("revision is compacted, history starts at {compacted}")]
    Compacted {
        /// Oldest revision that can still be read.
        compacted: Revision,
    },
    /// The requested revision does not exist yet.
    #[error("revision {requested} is in the future, the current one is {current}")]
    FutureRevision {
        /// The revision that the request asked for.
        requested: Revision,
        /// The store's current revision.
        current: Revision,
    },
    /// The request is invalid; do not retry it.
    #[error("invalid request: {0}")]
    Invalid(#[from] InvalidRequest),
    /// The lease or key that the request relies on does not exist, or exists already.
    #[error("{0}")]
    Precondition(#[from] Precondition),
    /// The quota is exceeded: puts are rejected until keys are deleted and, if the quota covers it, history is
    /// compacted. Reads, deletes and compaction still work.
    #[error("no space: {}", quota_message(*used, *quota))]
    NoSpace {
        /// The bytes that count against the quota.
        used: u64,
        /// The configured quota in bytes. Both this and `used` are 0 in errors from an etcd server, which
        /// reports neither.
        quota: u64,
    },
    /// This member is not the leader: send the request to another one.
    #[error("not the leader{}", hint.as_deref().map(|h| format!(", ask {h}")).unwrap_or_default())]
    NotLeader {
        /// Address of the leader when it is known.
        hint: Option<String>,
    },
    /// The store is temporarily unavailable; a write may or may not have been applied. Retry later, reading first.
    #[error("store is unavailable: {reason}")]
    Unavailable {
        /// A human-readable reason.
        reason: String,
    },
    /// A watcher read too slowly and was cancelled; restart it from the last revision it saw.
    #[error("watcher is too slow")]
    WatcherTooSlow,
    /// A disk write or sync failed, and may or may not have taken effect. Reads are served from the last durable
    /// revision. Writes resume by themselves after a shortage of space, memory or descriptors. After any other fault
    /// the store must be reopened, which [`Store::failed`](crate::Store::failed) reports.
    #[error("storage failed, writes are stopped: {0}")]
    Storage(#[source] Arc<std::io::Error>),
    /// Stored data is corrupt; nothing is served from it.
    #[error("stored data is corrupt: {what}")]
    Corrupt {
        /// A human-readable description of the corruption.
        what: String,
    },
    /// Stored data is intact, but belongs to another member or to another kind of store.
    #[error("stored data belongs to {owner}")]
    ForeignData {
        /// The store that wrote the data.
        owner: String,
    },
}

/// Why a request is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidRequest {
    /// The request has an empty key.
    #[error("key is not provided")]
    EmptyKey,
    /// A transaction changes one key twice.
    #[error("duplicate key given in txn request: {:?}", String::from_utf8_lossy(.0))]
    DuplicateKey(Bytes),
    /// One of a transaction's lists, such as its success or failure branch, has too many operations.
    #[error("too many operations in txn request: {found}, at most {limit}")]
    TooManyOps {
        /// The number of operations in the list.
        found: usize,
        /// The configured maximum number of operations.
        limit: usize,
    },
    /// Transactions are nested too deeply.
    #[error("txn requests are nested deeper than {limit}")]
    TooDeep {
        /// The maximum nesting depth, which is not configurable.
        limit: usize,
    },
    /// The total size of the request's keys and values exceeds the limit.
    #[error("request is too large: {found} bytes, at most {limit}")]
    TooLarge {
        /// The size of the request, in bytes.
        found: usize,
        /// The configured maximum request size, in bytes.
        limit: usize,
    },
    /// A put has both a value and `ignore_value`.
    #[error("value is provided")]
    ValueProvided,
    /// A put has both a lease and `ignore_lease`.
    #[error("lease is provided")]
    LeaseProvided,
    /// The store lacks the named capability.
    #[error("store does not support {0}")]
    Unsupported(&'static str),
    /// A lease's time to live is zero or more than 9,000,000,000 seconds.
    #[error("lease TTL is out of range")]
    LeaseTtl,
}

/// The precondition of a request that failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Precondition {
    /// A put with `ignore_value` or `ignore_lease` requires the key to exist.
    #[error("key not found")]
    KeyNotFound,
    /// The lease never existed, expired or was revoked.
    #[error("requested lease {0} not found")]
    LeaseNotFound(i64),
    /// The requested lease ID is already in use.
    #[error("lease {0} already exists")]
    LeaseExists(i64),
    /// The Raft group has no member with this ID.
    #[error("member {0:x} not found")]
    MemberNotFound(u64),
    /// The Raft group has, or once had, a member with this ID.
    #[error("member {0:x} already exists")]
    MemberExists(u64),
    /// Only a learner can be promoted.
    #[error("member {0:x} is not a learner")]
    NotLearner(u64),
    /// Only a learner that has caught up with the leader can be promoted: wait until it has.
    #[error("the learner is not in sync with the leader")]
    LearnerBehind,
    /// The membership change would leave the Raft group without voting members.
    #[error("membership change would remove the last voter")]
    LastVoter,
}

fn quota_message(used: u64, quota: u64) -> String {
    let usage = match quota {
        0 => "etcd's database space is exceeded".to_owned(),
        _ => format!("{used} of {quota} bytes are used"),
    };
    format!("{usage}; delete objects or raise the store's quota")
}

impl Error {
    pub(crate) fn storage(source: impl Into<std::io::Error>) -> Self {
        Self::Storage(Arc::new(source.into()))
    }

    pub(crate) fn corrupt(what: impl Into<String>) -> Self {
        Self::Corrupt { what: what.into() }
    }

    pub(crate) fn panicked(task: &str) -> Self {
        Self::storage(std::io::Error::other(format!("{task} panicked")))
    }

    pub(crate) fn closed() -> Self {
        Self::Unavailable { reason: "the store is closed".into() }
    }
}
