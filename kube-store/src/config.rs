//! Store configuration: request limits, quota and history retention.

use std::time::Duration;

use crate::{Error, InvalidRequest, Result};

/// Limits and retention of the stores in this crate.
#[derive(Debug, Clone)]
pub struct Config {
    /// Maximum total size of the keys and values in one request, in bytes. Default 1.5 MiB, as in etcd.
    pub max_request_bytes: usize,
    /// Maximum number of operations in each of a transaction's lists, such as its success or failure branch.
    /// Default 128, as in etcd.
    pub max_txn_ops: usize,
    /// The storage quota in bytes: a put is rejected if keys, values and retained history would exceed it. Default 8
    /// GiB.
    #[doc(alias = "quota-backend-bytes")]
    pub quota_bytes: u64,
    /// Extra bytes beyond the quota for puts that overwrite a key and grow it by at most 1 KiB. This lets a
    /// full store still accept heartbeats and the updates that mark an object for deletion. Default 0, as in
    /// etcd.
    pub quota_reserve_bytes: u64,
    /// Key prefixes under which any put may use the extra `quota_reserve_bytes`, such as the keys without
    /// which the store's clients cannot run. Default none.
    pub quota_reserve_prefixes: Vec<String>,
    /// How many bytes of keys and values a watcher takes from the shared history at once, and thus the most that it
    /// buffers for a slow reader. Default 1 MiB.
    pub watch_batch_bytes: usize,
    /// Interval of progress notifications on an idle watch that requested them. Default 10 minutes, as in etcd.
    pub progress_interval: Duration,
    /// The auto-compaction policy. Default: retain 5 minutes of history.
    pub auto_compaction: AutoCompaction,
    /// Interval of lease checkpoints, which persist the remaining TTL of leases that outlive the interval, so that
    /// restarting a store or member does not extend them. etcd's is 5 minutes when enabled. All members of a group must
    /// support it. Default never.
    pub lease_checkpoints: Option<Duration>,
    /// Whether values are compressed in memory by a [`ValueCompressor`](crate::ValueCompressor), 256 revisions after they were written.
    /// This costs a few microseconds per write and about one per read. Loaded values are compressed in the background. The
    /// quota, the data on disk and all responses are unaffected. Default `false`.
    #[doc(alias = "compress")]
    pub pack: bool,
    /// Seed for the lease IDs that the store generates; `None` takes one from the system. Default `None`.
    pub seed: Option<u64>,
}

/// The policy for compacting history automatically. History is held in memory until it is compacted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AutoCompaction {
    /// No auto-compaction: the caller has to call `compact`.
    Off,
    /// Compacts history older than this, give or take 10%.
    #[doc(alias = "periodic")]
    Age(Duration),
    /// Compacts history more than this many revisions old, give or take 10%.
    Revisions(u64),
}

impl Default for Config {
    fn default() -> Self {
        Self {
            max_request_bytes: 3 * 512 * 1024,
            max_txn_ops: 128,
            quota_bytes: 8 << 30,
            quota_reserve_bytes: 0,
            quota_reserve_prefixes: Vec::new(),
            watch_batch_bytes: 1 << 20,
            progress_interval: Duration::from_secs(600),
            auto_compaction: AutoCompaction::Age(Duration::from_secs(300)),
            lease_checkpoints: None,
            pack: false,
            seed: None,
        }
    }
}

impl Config {
    /// Validates the configuration, rejecting limits that nothing could satisfy.
    pub fn validate(&self) -> Result<()> {
        if self.max_request_bytes == 0 || self.watch_batch_bytes == 0 {
            return Err(InvalidRequest::TooLarge { found: 1, limit: 0 }.into());
        }
        if self.max_txn_ops == 0 {
            return Err(InvalidRequest::TooManyOps { found: 1, limit: 0 }.into());
        }
        if self.progress_interval.is_zero()
            || self.auto_compaction == AutoCompaction::Age(Duration::ZERO)
            || self.lease_checkpoints == Some(Duration::ZERO)
        {
            return Err(Error::Unavailable { reason: "intervals must not be zero".into() });
        }
        Ok(())
    }
}
