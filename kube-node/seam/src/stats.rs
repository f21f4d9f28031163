//! Stats of a node that is not the kubelet's own host.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// A sample of a node's resource usage. Start from the default and set the available fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeStats {
    /// The time of the sample.
    pub at: Timestamp,
    /// Cumulative CPU time since the node started, in nanoseconds; it never decreases.
    pub cpu_nanos: u64,
    /// The working set (memory usage minus inactive page cache), in bytes.
    pub memory_working_set: u64,
}
