//! Metrics of the traffic between Raft peers.

use std::collections::BTreeMap;
use std::sync::Arc;

use kube_shared_telemetry::prometheus::Histogram;
use parking_lot::Mutex;

use crate::metric_types::Counter;

/// Peer traffic metrics, for `/metrics`.
///
/// Requires the `raft` and `server` features.
#[derive(Debug, Default)]
pub struct PeerMetrics(Mutex<BTreeMap<u64, Arc<LinkMetrics>>>);

/// Traffic metrics for one peer.
#[derive(Debug)]
pub(crate) struct LinkMetrics {
    /// The total size of the frames sent, in bytes.
    pub(crate) sent: Counter,
    pub(crate) received: Counter,
    /// The number of connections that failed to open or broke.
    pub(crate) connection_failures: Counter,
    pub(crate) round_trips: Histogram,
}

impl PeerMetrics {
    /// Returns the metrics for one peer, creating them if needed.
    pub(crate) fn for_peer(&self, member: u64) -> Arc<LinkMetrics> {
        self.0.lock().entry(member).or_insert_with(|| Arc::new(LinkMetrics::new())).clone()
    }

    /// Returns the metrics for all peers, by member ID.
    pub(crate) fn links(&self) -> Vec<(u64, Arc<LinkMetrics>)> {
        self.0.lock().iter().map(|(member, link)| (*member, link.clone())).collect()
    }

    /// Drops the metrics of peers that are no longer members.
    pub(crate) fn retain(&self, is_member: impl Fn(u64) -> bool) {
        self.0.lock().retain(|member, _| is_member(*member));
    }
}

impl LinkMetrics {
    fn new() -> Self {
        Self {
            sent: Counter::default(),
            received: Counter::default(),
            connection_failures: Counter::default(),
            round_trips: Histogram::exponential(0.0001, 15),
        }
    }
}
