//! The configuration and bootstrap options of a Raft member.

use std::time::Duration;

use kube_shared_base::memory_limit;

use super::MemberInfo;
use crate::{Config, Error, Result};

/// The identity, timing and limits of a Raft member.
#[derive(Debug, Clone)]
pub struct RaftConfig {
    /// This member's ID, not 0.
    pub id: u64,
    /// The cluster ID. Messages with another cluster ID are dropped.
    pub cluster: u64,
    /// How to bootstrap on an empty disk; ignored if the disk already holds a member's state.
    pub bootstrap: BootstrapMode,
    /// Length of a tick. Default 100 ms.
    pub tick: Duration,
    /// Ticks between a leader's heartbeats. Default 1.
    pub heartbeat_ticks: usize,
    /// The minimum election timeout in ticks; the actual timeout is randomized up to twice that. Default 10.
    pub election_ticks: usize,
    /// Largest batch of entries in one message, in bytes, but always at least one entry. Default 1 MiB.
    pub max_message_bytes: u64,
    /// Maximum in-flight append messages per follower. Default 64.
    pub max_inflight: usize,
    /// Maximum size of the uncommitted proposals in a leader's log, in bytes; further ones are rejected. Default: a
    /// 16th of the machine's memory, from 16 to 64 MiB.
    pub max_uncommitted_bytes: u64,
    /// Applied entries retained for slow followers; a follower that is further behind gets a snapshot. Default 5,000,
    /// as in etcd.
    #[doc(alias = "SnapshotCatchUpEntries")]
    pub keep_entries: u64,
    /// Maximum size of the applied entries retained for slow followers, in bytes; the log is held in memory. Default: a
    /// 32nd of the machine's memory, from 8 to 64 MiB.
    pub keep_bytes: u64,
    /// Size of a snapshot chunk, in bytes. Default 256 KiB.
    pub chunk_bytes: usize,
    /// The request timeout. Default 7 s, as in etcd.
    pub timeout: Duration,
    /// How a leader keeps reads linearizable. Default: by confirming its leadership with a quorum.
    #[doc(hidden)]
    pub reads: ReadMode,
    /// Limits and retention of the store. Its seed also randomizes election timeouts.
    pub store: Config,
}

/// How a leader keeps reads linearizable. All members of a group must use the same mode.
#[doc(alias = "ReadOnlyOption")]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ReadMode {
    /// ReadIndex: the leader confirms its leadership with a quorum, once for all pending reads. Independent of clocks.
    #[doc(alias = "ReadIndex")]
    #[default]
    Quorum,
    /// Lease-based reads: the leader confirms its leadership periodically and then serves reads locally until shortly
    /// before another leader could be elected. This depends on clocks: a read may be stale if a clock drifts more than
    /// configured, or stops while its process continues, as when a virtual machine is suspended. A starting member
    /// grants no vote for the minimum election timeout.
    Lease {
        /// Maximum clock drift between members, in percent. 20 is far more than any working clock has.
        drift_percent: u32,
    },
}

/// How a member with an empty disk bootstraps.
#[doc(alias = "initial-cluster-state")]
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BootstrapMode {
    /// Bootstraps a new group with these initial members, all of which must be given the same list. A member
    /// that lost its disk must not bootstrap this way again, as it may have voted: remove it, and add a
    /// member with a new ID.
    New(Vec<MemberInfo>),
    /// Joins an existing group that has added or will add this member.
    Join,
}

impl RaftConfig {
    /// Returns the configuration for the only member of a new group.
    pub fn single() -> Self {
        Self::member(1, 1)
    }

    /// Returns the configuration for member `id` of a new group of members 1 to `members`.
    pub fn member(id: u64, members: u64) -> Self {
        Self {
            id,
            cluster: 1,
            bootstrap: BootstrapMode::New((1..=members).map(MemberInfo::new).collect()),
            tick: Duration::from_millis(100),
            heartbeat_ticks: 1,
            election_ticks: 10,
            max_message_bytes: 1 << 20,
            max_inflight: 64,
            max_uncommitted_bytes: default_queue_bytes(),
            keep_entries: 5_000,
            keep_bytes: (memory_limit() / 32).clamp(8 << 20, 64 << 20),
            chunk_bytes: 256 << 10,
            timeout: Duration::from_secs(7),
            reads: ReadMode::default(),
            store: Config::default(),
        }
    }

    /// Returns the configuration for member `id`, which joins an existing group.
    pub fn joining(id: u64) -> Self {
        Self { bootstrap: BootstrapMode::Join, ..Self::member(id, 1) }
    }

    /// Validates the configuration.
    pub fn validate(&self) -> Result<()> {
        self.store.validate()?;
        let invalid = |reason: &str| Err(Error::Unavailable { reason: reason.into() });
        if self.id == 0 {
            return invalid("member ID must not be 0");
        }
        if self.heartbeat_ticks == 0 || self.election_ticks <= self.heartbeat_ticks {
            return invalid("election_ticks must be greater than heartbeat_ticks, which must not be 0");
        }
        if self.tick.is_zero() || self.timeout.is_zero() {
            return invalid("intervals must not be zero");
        }
        if self.max_inflight == 0
            || self.chunk_bytes == 0
            || self.max_uncommitted_bytes < self.max_message_bytes
        {
            return invalid(
                "max_inflight and chunk_bytes must not be 0, and max_uncommitted_bytes must be at least max_message_bytes",
            );
        }
        match &self.bootstrap {
            BootstrapMode::New(members) if !members.iter().any(|m| m.id == self.id && !m.learner) => {
                invalid("an initial member must be a voter of the new group")
            }
            _ => Ok(()),
        }
    }
}

/// Returns the default size of the entries that are on their way to a peer.
pub(super) fn default_queue_bytes() -> u64 {
    (memory_limit() / 16).clamp(16 << 20, 64 << 20)
}
