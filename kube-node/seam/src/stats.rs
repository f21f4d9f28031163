//! Stats of a node that is not the kubelet's own host.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// What a whole node uses at a moment. Start from the default and set what is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeStats {
    /// When it was measured.
    pub at: Timestamp,
    /// CPU time used since the node started, in nanoseconds; it never falls.
    pub cpu_nanos: u64,
    /// Memory in use without inactive page cache, in bytes.
    pub memory_working_set: u64,
}
