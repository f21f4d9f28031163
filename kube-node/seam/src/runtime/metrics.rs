//! The part of a runtime that reports resource usage.

use async_trait::async_trait;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{ContainerFilter, ContainerId, FsUsage, Result, Runtime};

/// Reports resource usage, for `kubectl top`, autoscaling and eviction. [`Runtime::metrics`] returns it.
#[async_trait]
pub trait RuntimeMetrics: Send + Sync {
    /// Returns one sample for each running container that matches the filter, in no particular order. Fields that
    /// are unknown or outside `scope` may be 0.
    async fn stats(&self, filter: &ContainerFilter, scope: StatsScope) -> Result<Vec<ContainerStats>>;

    /// Returns the node's resource usage, for runtimes whose containers run on a different host than the
    /// kubelet, or on no host. With the default, `None`, the kubelet measures its own host.
    async fn node_stats(&self) -> Result<Option<NodeStats>> {
        Ok(None)
    }
}

/// Calls through [`Runtime::metrics`]. They report nothing if the runtime has none.
impl dyn Runtime + '_ {
    /// Calls [`RuntimeMetrics::stats`].
    pub async fn stats(&self, filter: &ContainerFilter, scope: StatsScope) -> Result<Vec<ContainerStats>> {
        let Some(metrics) = self.metrics() else { return Ok(Vec::new()) };
        metrics.stats(filter, scope).await
    }

    /// Calls [`RuntimeMetrics::node_stats`].
    pub async fn node_stats(&self) -> Result<Option<NodeStats>> {
        let Some(metrics) = self.metrics() else { return Ok(None) };
        metrics.node_stats().await
    }
}

/// The fields of [`ContainerStats`] that a caller needs. A runtime may ignore it, and always measure everything.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum StatsScope {
    /// All fields.
    All,
    /// CPU time and memory. This is asked for several times per minute, so it should scan no files.
    CpuAndMemory,
    /// The writable layer, to rank pods for eviction. Containers that are not running should be included, because
    /// their files still take space.
    WritableLayer,
}

/// A sample of a container's resource usage.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ContainerStats {
    /// The container ID.
    pub id: ContainerId,
    /// The time when the container's resource usage was sampled.
    pub at: Timestamp,
    /// Cumulative CPU time since the container started, in nanoseconds.
    pub cpu_nanos: u64,
    /// The working set (memory usage minus inactive page cache), in bytes.
    pub memory_working_set: u64,
    /// Anonymous memory in bytes.
    pub memory_rss: u64,
    /// The size of the container's writable layer.
    pub writable_layer: FsUsage,
    /// Number of processes and threads.
    pub pids: u64,
}

/// A sample of a node's resource usage. Start from the default and set the available fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeStats {
    /// The time when the node's resource usage was sampled.
    pub at: Timestamp,
    /// Cumulative CPU time since the node started, in nanoseconds; it never decreases.
    pub cpu_nanos: u64,
    /// The working set (memory usage minus inactive page cache), in bytes.
    pub memory_working_set: u64,
}
