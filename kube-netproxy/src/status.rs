//! The proxy's sync status, which health checks report.

use std::time::Duration;

use tokio::time::Instant;

/// The proxy's sync status.
#[derive(Debug, Clone, Default)]
pub struct ProxySyncStatus {
    /// Whether the initial sync has completed.
    pub ready: bool,
    /// Number of successful syncs.
    pub syncs: u64,
    /// Number of failed syncs since the last successful one.
    pub failures: u64,
    /// Time of the last successful sync.
    pub last_sync: Option<Instant>,
    /// Number of Services that have rules.
    pub services: usize,
    /// Total number of dataplane entries, such as nftables map elements, that all syncs have added and removed.
    pub changes: u64,
    /// The time at which the oldest unsynced change arrived.
    pub pending_since: Option<Instant>,
    /// Whether load balancers should send traffic to this node, if the Node is [watched](crate::Config::watch_node).
    pub node_eligible: Option<bool>,
}

impl ProxySyncStatus {
    /// Whether the proxy is healthy: no change has been waiting for a sync for as long as `timeout`.
    #[doc(alias = "healthz")]
    #[must_use]
    pub fn is_healthy(&self, timeout: Duration) -> bool {
        self.pending_since.is_none_or(|since| since.elapsed() < timeout)
    }
}
