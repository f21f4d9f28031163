//! Store configuration: request limits, quota and history retention.

use std::time::Duration;

use kube_shared_base::memory_limit;

use crate::{Error, InvalidRequest, Result};

/// The highest quota that a store chooses by itself.
pub(crate) const MAX_DEFAULT_QUOTA_BYTES: u64 = 8 << 30;
/// The highest limit on its history that a store chooses by itself.
const MAX_DEFAULT_HISTORY_BYTES: u64 = 4 << 30;

// The memory is divided by these to get the default quota, the default history limit and the largest reserve.
const QUOTA_MEMORY_DIVISOR: u64 = 10;
const HISTORY_MEMORY_DIVISOR: u64 = 16;
const RESERVE_MEMORY_DIVISOR: u64 = 32;

/// Limits and retention of the stores in this crate.
#[derive(Debug, Clone)]
pub struct Config {
    /// Maximum total size of the keys and values in one request, in bytes. Default 1.5 MiB, as in etcd.
    pub max_request_bytes: usize,
    /// Maximum number of operations in each of a transaction's lists, such as its success or failure branch.
    /// Default 128, as in etcd.
    pub max_txn_ops: usize,
    /// The storage quota in bytes: a put is rejected if the store would exceed it. It covers only the current keys and
    /// values if the history is [limited](Self::max_history_bytes) to less than the quota, and otherwise the history too.
    ///
    /// The default, 0, is a tenth of `memory_bytes` and at most 8 GiB, and allows one key for each 2 KiB of that. Data
    /// that was written under a higher quota may still grow by half. A Raft member then uses the lowest quota of its group.
    #[doc(alias = "quota-backend-bytes")]
    pub quota_bytes: u64,
    /// Extra bytes beyond the quota, with which a full store still accepts heartbeats and the updates that mark an
    /// object for deletion. Default 64 MiB; etcd has none.
    ///
    /// If the quota covers the history, this is for puts that grow a value by at most 1 KiB. Otherwise it is limited to
    /// a 32nd of `memory_bytes`, a put may grow a value by 16 KiB, and the keys of one owner may take a quarter.
    /// The owner of `/pods/shop/web` is `shop`.
    pub quota_reserve_bytes: u64,
    /// Key prefixes under which any put may use the extra `quota_reserve_bytes`, such as the keys without
    /// which the store's clients cannot run. Default none.
    pub quota_reserve_prefixes: Vec<String>,
    /// Returns whether a value is marked for deletion. A full store accepts a put that adds the mark even if the reserve is
    /// used up, up to 256 bytes for each key in the store. A client that can forge or remove a mark can exhaust that
    /// allowance too. Default: no value is marked.
    pub is_marked_for_deletion: fn(&[u8]) -> bool,
    /// The maximum size of overwritten and deleted versions, in bytes. A write that exceeds it compacts the oldest
    /// history, unless `auto_compaction` is off. Default: a 16th of the machine's memory, at most 4 GiB.
    pub max_history_bytes: u64,
    /// The memory from which the default quota and the reserve take their shares, in bytes. Default: that of the machine
    /// or of the process's cgroup.
    pub memory_bytes: u64,
    /// The disk space that the engine holds in case other processes fill the disk, in bytes; see
    /// [`Engine::reserve`](crate::engine::Engine::reserve). Default 0.
    pub disk_reserve_bytes: u64,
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
    /// Whether values are compressed in memory against similar earlier ones, 256 revisions after they were written.
    /// This costs a few microseconds per write and about one per read. Loaded values are compressed in the background. The
    /// quota, the data on disk and all responses are unaffected. Default `true`.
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
    /// Compacts only what exceeds [`Config::max_history_bytes`]. The following policies do that too.
    Size,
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
            quota_bytes: 0,
            quota_reserve_bytes: 64 << 20,
            quota_reserve_prefixes: Vec::new(),
            is_marked_for_deletion: |_| false,
            max_history_bytes: (memory_limit() / HISTORY_MEMORY_DIVISOR).min(MAX_DEFAULT_HISTORY_BYTES),
            memory_bytes: memory_limit(),
            disk_reserve_bytes: 0,
            watch_batch_bytes: 1 << 20,
            progress_interval: Duration::from_secs(600),
            auto_compaction: AutoCompaction::Age(Duration::from_secs(300)),
            lease_checkpoints: None,
            pack: true,
            seed: None,
        }
    }
}

impl Config {
    /// Validates the configuration, rejecting limits that nothing could satisfy.
    ///
    /// # Errors
    /// For a limit of zero, returns the [`Error::Invalid`] of a request with one byte or one operation. For an
    /// interval of zero, returns [`Error::Unavailable`].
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

    /// Returns `quota_bytes`, or the share of the memory that 0 stands for.
    pub fn quota(&self) -> u64 {
        if self.has_fixed_quota() {
            self.quota_bytes
        } else {
            (self.memory_bytes / QUOTA_MEMORY_DIVISOR).min(MAX_DEFAULT_QUOTA_BYTES)
        }
    }

    /// Whether the quota is configured, and not left to the store.
    pub(crate) fn has_fixed_quota(&self) -> bool {
        self.quota_bytes != 0
    }

    /// Returns the size at which history is compacted, or `u64::MAX`.
    pub(crate) fn history_limit(&self) -> u64 {
        if self.auto_compaction == AutoCompaction::Off { u64::MAX } else { self.max_history_bytes }
    }

    /// Returns the reserve above a quota that leaves out the history.
    pub(crate) fn live_reserve(&self) -> u64 {
        self.quota_reserve_bytes.min(self.memory_bytes / RESERVE_MEMORY_DIVISOR)
    }
}
