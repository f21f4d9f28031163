//! Statistics recorded by the simulated clients.

use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

const LAG_PROBE_INTERVAL: Duration = Duration::from_millis(20);

/// Statistics shared by all clients and reset after each phase.
#[derive(Default)]
pub(super) struct ClientStats {
    /// The latency of each completed single-object request.
    pub(super) request_latencies: RefCell<Vec<Duration>>,
    /// The time that each connection took to set up, including its TLS handshake.
    pub(super) connect_latencies: RefCell<Vec<Duration>>,
    /// The longest time for which the clients' own thread was too busy to run a task. Latencies include it.
    pub(super) client_lag: Cell<Duration>,
    /// Each pod's latency from creation to readiness, as seen by a watcher of all pods.
    pub(super) pod_startup_latencies: RefCell<Vec<Duration>>,
    /// The number of 429 and 5xx responses.
    pub(super) rejected: Cell<usize>,
    /// The number of watches that had to relist.
    pub(super) relists: Cell<usize>,
    /// The longest interval between two renewals of a node's Lease.
    pub(super) lease_gap: Cell<Duration>,
    /// The number of Lease renewals that timed out. After a restart, only those that began after `ready_at` count.
    pub(super) lease_timeouts: Cell<usize>,
    /// The time at which the API server became ready after its restart. Never reset.
    pub(super) ready_at: Cell<Option<Instant>>,
    /// The first unexpected response, which aborts the run.
    pub(super) fatal_error: RefCell<Option<String>>,
}

impl ClientStats {
    /// Returns the time since `start`, without the part before the API server became ready after its restart.
    pub(super) fn time_available(&self, start: Instant) -> Duration {
        self.ready_at.get().map_or(start, |ready| ready.max(start)).elapsed()
    }

    /// Measures `client_lag`. Never returns.
    pub(super) async fn monitor_lag(self: Rc<Self>) {
        loop {
            let due = Instant::now() + LAG_PROBE_INTERVAL;
            sleep_until(due).await;
            self.client_lag.update(|longest| longest.max(due.elapsed()));
        }
    }

    pub(super) fn record_lease_timeout(&self, start: Instant) {
        self.record_latency(start);

        if self.ready_at.get().is_none_or(|ready| start >= ready) {
            self.lease_timeouts.update(|count| count + 1);
        }
    }

    pub(super) fn record_latency(&self, start: Instant) {
        self.request_latencies.borrow_mut().push(self.time_available(start));
    }
}

/// Compares the revisions that a watcher must receive with those that it received.
#[derive(Default)]
pub(super) struct WatchDeliveryChecker {
    pub(super) written: Vec<u64>,
    seen: HashSet<u64>,
    /// The revision ranges covered by lists instead of events.
    listed: Vec<RangeInclusive<u64>>,
    last: u64,
    out_of_order: usize,
}

impl WatchDeliveryChecker {
    pub(super) fn record_event(&mut self, revision: u64) {
        self.out_of_order += usize::from(revision <= self.last);
        self.seen.insert(revision);
        self.last = revision;
    }

    pub(super) fn record_list(&mut self, revision: u64) {
        self.listed.push(self.last + 1..=revision);
        self.last = revision;
    }

    /// Counts the events that are missing, duplicated or out of order.
    pub(super) fn violations(&self) -> usize {
        let arrived =
            |revision| self.seen.contains(revision) || self.listed.iter().any(|gap| gap.contains(revision));
        self.out_of_order + self.written.iter().filter(|revision| !arrived(revision)).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_timeout_counts_only_if_renewal_began_after_readyz() {
        let stats = ClientStats::default();
        let outage = Instant::now();
        let ready = outage + Duration::from_secs(1);
        stats.ready_at.set(Some(ready));

        stats.record_lease_timeout(outage);
        assert_eq!(stats.lease_timeouts.get(), 0);

        stats.record_lease_timeout(ready);
        assert_eq!(stats.lease_timeouts.get(), 1);
    }

    #[test]
    fn watch_checker_requires_each_write_once_unless_relisted() {
        let mut checker =
            WatchDeliveryChecker { written: vec![3, 5, 7, 12], ..WatchDeliveryChecker::default() };
        checker.record_event(3);
        checker.record_event(6);
        checker.record_list(10);
        assert_eq!(checker.violations(), 2, "5 and 12");
        checker.record_event(12);
        assert_eq!(checker.violations(), 1);
        checker.record_event(12);
        assert_eq!(checker.violations(), 2);
    }
}
