//! The host ports that a pod occupies on its node.

use std::sync::Arc;

/// A container's `hostPort`, with its protocol and host IP.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HostPort {
    /// The protocol: `TCP`, `UDP` or `SCTP`.
    pub protocol: Arc<str>,
    /// The host IP; `0.0.0.0` means all addresses.
    pub ip: Arc<str>,
    /// The port number.
    pub port: i32,
}

impl HostPort {
    /// Whether the two host ports conflict on one node.
    #[must_use]
    pub(crate) fn conflicts(&self, other: &Self) -> bool {
        const ANY: &str = "0.0.0.0";
        self.port == other.port
            && self.protocol == other.protocol
            && (self.ip == other.ip || &*self.ip == ANY || &*other.ip == ANY)
    }
}
