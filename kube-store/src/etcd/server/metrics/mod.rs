//! The server's Prometheus metrics, which use etcd's metric names.

mod calls;
mod exposition;

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kube_shared_telemetry::prometheus::Histogram;

pub(super) use self::calls::{GrpcMetrics, InFlightCall, MessageCounters, code_of};
use crate::metric_types::{Counter, Gauge};
use crate::net::accepted_connection::TrafficCounters;
use crate::{Error, OpResult, RangeResponse, TxnResponse};

/// The counters, gauges and histograms of the etcd server.
#[derive(Debug)]
pub(super) struct EtcdServerMetrics {
    pub(super) calls: GrpcMetrics,
    /// The bytes sent and received on client connections.
    pub(super) traffic: Arc<TrafficCounters>,
    pub(super) puts: Counter,
    pub(super) deletes: Counter,
    pub(super) ranges: Counter,
    pub(super) txns: Counter,
    /// The number of in-flight writes.
    pub(super) pending: Gauge,
    /// The number of writes that failed because the store was unavailable.
    pub(super) failed: Counter,
    /// The number of writes that took longer than `ServerConfig::slow`.
    pub(super) slow: Counter,
    /// The number of linearizable reads that failed because the store was unavailable.
    pub(super) reads_failed: Counter,
    pub(super) leases_granted: Counter,
    pub(super) leases_renewed: Counter,
    pub(super) leases_revoked: Counter,
    pub(super) lease_ttls: Histogram,
    pub(super) watch_streams: Gauge,
    pub(super) watchers: Gauge,
    /// The number of watchers that are still catching up with the history.
    pub(super) slow_watchers: Gauge,
    pub(super) events: Counter,
    pub(super) leader_changes: Counter,
    pub(super) promoted: Counter,
    pub(super) healthy: Counter,
    pub(super) unhealthy: Counter,
    /// The duration of client-requested compactions in milliseconds.
    pub(super) compactions: Histogram,
    /// The Unix time of the last client-requested compaction, in seconds.
    pub(super) compacted_at: Gauge,
    pub(super) snapshots: Histogram,
    pub(super) defragmentations: Histogram,
    pub(super) defragmenting: Gauge,
    pub(super) hashes: Histogram,
    pub(super) revision_hashes: Histogram,
}

impl EtcdServerMetrics {
    /// Creates zeroed metrics. `extensive` adds request latency histograms.
    pub(super) fn new(extensive: bool) -> Self {
        Self {
            calls: GrpcMetrics::new(extensive),
            traffic: Arc::default(),
            puts: Counter::default(),
            deletes: Counter::default(),
            ranges: Counter::default(),
            txns: Counter::default(),
            pending: Gauge::default(),
            failed: Counter::default(),
            slow: Counter::default(),
            reads_failed: Counter::default(),
            leases_granted: Counter::default(),
            leases_renewed: Counter::default(),
            leases_revoked: Counter::default(),
            lease_ttls: Histogram::exponential(1.0, 24),
            watch_streams: Gauge::default(),
            watchers: Gauge::default(),
            slow_watchers: Gauge::default(),
            events: Counter::default(),
            leader_changes: Counter::default(),
            promoted: Counter::default(),
            healthy: Counter::default(),
            unhealthy: Counter::default(),
            compactions: Histogram::exponential(100.0, 14),
            compacted_at: Gauge::default(),
            snapshots: Histogram::exponential(0.01, 17),
            defragmentations: Histogram::exponential(0.1, 13),
            defragmenting: Gauge::default(),
            hashes: Histogram::exponential(0.01, 15),
            revision_hashes: Histogram::exponential(0.01, 15),
        }
    }

    /// Records a completed range read. Only linearizable reads count as read index failures.
    pub(super) fn record_read(&self, result: &Result<RangeResponse, Error>, serializable: bool) {
        match result {
            Ok(_) => self.ranges.add(1),
            Err(Error::Unavailable { .. }) if !serializable => self.reads_failed.add(1),
            Err(_) => {}
        }
    }

    /// Records a completed write, which counts as slow if it exceeded `limit`.
    pub(super) fn record_write(
        &self,
        result: &Result<TxnResponse, Error>,
        elapsed: Duration,
        limit: Duration,
    ) {
        if elapsed > limit {
            self.slow.add(1);
        }
        match result {
            Ok(response) => self.count_ops(response),
            Err(Error::Unavailable { .. }) => self.failed.add(1),
            Err(_) => {}
        }
    }

    /// Records a completed client-requested compaction.
    pub(super) fn record_compaction(&self, elapsed: Duration, at: SystemTime) {
        self.compactions.observe(u32::try_from(elapsed.as_millis()).unwrap_or(u32::MAX));
        let at = at.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        self.compacted_at.set(i64::try_from(at).unwrap_or(i64::MAX));
    }

    /// Counts a transaction's operations, including nested ones. As in etcd, the transaction counter
    /// increases only for a transaction with several operations.
    fn count_ops(&self, response: &TxnResponse) {
        let mut counts = TxnOpCounts::default();
        counts.add(&response.results);

        if counts.puts > 0 {
            self.puts.add(counts.puts);
        }
        if counts.deletes > 0 {
            self.deletes.add(counts.deletes);
        }
        if counts.ranges > 0 {
            self.ranges.add(counts.ranges);
        }
        if counts.puts + counts.deletes + counts.ranges > 1 {
            self.txns.add(1);
        }
    }
}

/// The numbers of operations that a transaction executed.
#[derive(Default)]
struct TxnOpCounts {
    puts: u64,
    deletes: u64,
    ranges: u64,
}

impl TxnOpCounts {
    fn add(&mut self, results: &[OpResult]) {
        for result in results {
            match result {
                OpResult::Put(_) => self.puts += 1,
                OpResult::Delete(_) => self.deletes += 1,
                OpResult::Range(_) => self.ranges += 1,
                OpResult::Txn(inner) => self.add(&inner.results),
            }
        }
    }
}

/// Increments a gauge and decrements it on drop.
#[derive(Debug)]
pub(super) struct GaugeGuard<'a>(&'a Gauge);

impl<'a> GaugeGuard<'a> {
    pub(super) fn new(gauge: &'a Gauge) -> Self {
        gauge.add(1);
        Self(gauge)
    }
}

impl Drop for GaugeGuard<'_> {
    fn drop(&mut self) {
        self.0.add(-1);
    }
}
