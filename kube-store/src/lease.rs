//! Lease requests and responses. Keys attached to a lease are deleted when it expires.

use std::time::Duration;

use bytes::Bytes;

/// A lease operation. TTLs are whole seconds in etcd's API; fractions of a second are preserved here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaseRequest {
    /// Grants a lease.
    Grant {
        /// The lease ID, 0 to let the store choose.
        id: i64,
        /// Time to live, from now and from each keep-alive.
        ttl: Duration,
    },
    /// Revokes a lease and deletes its keys, in one revision.
    Revoke {
        /// The lease ID.
        id: i64,
    },
    /// Renews a lease, restarting its TTL.
    KeepAlive {
        /// The lease ID.
        id: i64,
    },
    /// Gets a lease's remaining TTL.
    TimeToLive {
        /// The lease ID.
        id: i64,
    },
    /// Lists all leases.
    List,
}

/// The response to the corresponding [`LeaseRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaseResponse {
    /// The lease was granted and is durable.
    Granted {
        /// The lease ID.
        id: i64,
        /// The granted TTL.
        ttl: Duration,
    },
    /// The lease was revoked and its keys were deleted.
    Revoked {
        /// The store's revision after the revocation.
        revision: i64,
    },
    /// The lease was renewed.
    KeptAlive {
        /// The lease ID.
        id: i64,
        /// The renewed TTL, counted from the keep-alive.
        ttl: Duration,
    },
    /// The lease's TTL and keys.
    TimeToLive {
        /// The lease ID.
        id: i64,
        /// The granted TTL.
        granted: Duration,
        /// The remaining TTL.
        remaining: Duration,
        /// The attached keys, in order.
        keys: Vec<Bytes>,
    },
    /// The IDs of all leases, soonest expiry first.
    Leases(Vec<i64>),
}
