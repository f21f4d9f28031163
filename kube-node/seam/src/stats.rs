//! Node resource usage, reported by runtimes whose containers do not run on the kubelet's host.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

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
