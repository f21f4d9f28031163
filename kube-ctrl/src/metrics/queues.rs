//! The `workqueue_*` metrics.

use super::{encode_value, gauge_encoder};
use kube_shared_telemetry::prometheus::SharedHistogram as Histogram;
use parking_lot::Mutex;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::exponential_buckets;
use prometheus_client::registry::Registry;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

const UNFINISHED_WORK_METRIC: &str = "workqueue_unfinished_work_seconds";
const LONGEST_RUNNING_METRIC: &str = "workqueue_longest_running_processor_seconds";

type QueueNameLabel = [(&'static str, &'static str); 1];

/// Returns how long each of a queue's reconciles in progress has taken so far.
pub(crate) struct InFlightDurations(pub(crate) Box<dyn Fn() -> Vec<Duration> + Send + Sync>);

impl fmt::Debug for InFlightDurations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InFlightDurations").finish_non_exhaustive()
    }
}

/// The metrics of one work queue.
#[derive(Clone, Debug)]
pub(crate) struct WorkQueueMetrics {
    pub(crate) adds: Counter,
    pub(crate) retries: Counter,
    pub(crate) depth: Gauge,
    pub(crate) queue_duration: Histogram,
    pub(crate) work_duration: Histogram,
}

impl Default for WorkQueueMetrics {
    fn default() -> Self {
        Self {
            adds: Counter::default(),
            retries: Counter::default(),
            depth: Gauge::default(),
            queue_duration: duration_histogram(),
            work_duration: duration_histogram(),
        }
    }
}

#[derive(Debug)]
pub(super) struct WorkQueueMetricFamilies {
    adds: Family<QueueNameLabel, Counter>,
    retries: Family<QueueNameLabel, Counter>,
    depth: Family<QueueNameLabel, Gauge>,
    queue_duration: Family<QueueNameLabel, Histogram>,
    work_duration: Family<QueueNameLabel, Histogram>,
    queues: Mutex<Vec<(&'static str, InFlightDurations)>>,
}

impl Default for WorkQueueMetricFamilies {
    fn default() -> Self {
        Self {
            adds: Family::default(),
            retries: Family::default(),
            depth: Family::default(),
            queue_duration: Family::new_with_constructor(duration_histogram),
            work_duration: Family::new_with_constructor(duration_histogram),
            queues: Mutex::default(),
        }
    }
}

/// Creates a histogram with buckets from ten nanoseconds to ten seconds.
fn duration_histogram() -> Histogram {
    Histogram::new(exponential_buckets(1e-8, 10.0, 10))
}

impl WorkQueueMetricFamilies {
    pub(super) fn register(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("workqueue");
        registry.register("adds", "Total number of adds handled by workqueue", self.adds.clone());
        registry.register("retries", "Total number of retries handled by workqueue", self.retries.clone());
        registry.register("depth", "Current depth of workqueue", self.depth.clone());
        let help = "How long in seconds an item stays in workqueue before being requested";
        registry.register("queue_duration_seconds", help, self.queue_duration.clone());
        let help = "How long in seconds processing an item from workqueue takes";
        registry.register("work_duration_seconds", help, self.work_duration.clone());
    }

    pub(super) fn add(&self, name: &'static str) -> WorkQueueMetrics {
        let labels = [("name", name)];
        WorkQueueMetrics {
            adds: self.adds.get_or_create(&labels).clone(),
            retries: self.retries.get_or_create(&labels).clone(),
            depth: self.depth.get_or_create(&labels).clone(),
            queue_duration: self.queue_duration.get_or_create(&labels).clone(),
            work_duration: self.work_duration.get_or_create(&labels).clone(),
        }
    }

    pub(super) fn register_queue(&self, name: &'static str, in_flight: InFlightDurations) {
        self.queues.lock().push((name, in_flight));
    }

    /// Returns the durations of the reconciles in progress by queue name, which several queues may share.
    fn in_progress(&self) -> BTreeMap<&'static str, Vec<Duration>> {
        let mut by_name: BTreeMap<_, Vec<Duration>> = BTreeMap::new();
        for (name, InFlightDurations(read)) in &*self.queues.lock() {
            by_name.entry(*name).or_default().extend(read());
        }
        by_name
    }

    pub(super) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let in_progress = self.in_progress();

        let help = "How many seconds of work is in progress";
        let mut family = gauge_encoder(encoder, UNFINISHED_WORK_METRIC, help)?;
        for (name, durations) in &in_progress {
            let total: Duration = durations.iter().sum();
            encode_value(&mut family, [("name", name)], total.as_secs_f64())?;
        }

        let help = "How many seconds has the longest running processor for workqueue been running";
        let mut family = gauge_encoder(encoder, LONGEST_RUNNING_METRIC, help)?;
        for (name, durations) in &in_progress {
            let longest = durations.iter().max().copied().unwrap_or_default();
            encode_value(&mut family, [("name", name)], longest.as_secs_f64())?;
        }
        Ok(())
    }
}
