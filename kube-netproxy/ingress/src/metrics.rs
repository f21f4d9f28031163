//! The ingress proxy's Prometheus metrics.

use std::sync::Arc;
use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

/// The proxy's Prometheus metrics. Clones share their values; [`register`](Metrics::register) exposes them.
#[derive(Debug, Clone, Default)]
pub struct Metrics(Arc<IngressMetrics>);

type SchemeLabels = [(&'static str, &'static str); 1];

#[derive(Debug)]
struct IngressMetrics {
    requests: Family<ResponseLabels, Counter>,
    durations: Family<SchemeLabels, Histogram>,
    connections: Family<SchemeLabels, Gauge>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ResponseLabels {
    scheme: &'static str,
    code: u16,
}

impl Default for IngressMetrics {
    fn default() -> Self {
        Self {
            requests: Family::default(),
            durations: Family::new_with_constructor(duration_histogram),
            connections: Family::default(),
        }
    }
}

/// Creates a histogram whose buckets double from 1 ms to about 33 s.
fn duration_histogram() -> Histogram {
    Histogram::new(exponential_buckets(0.001, 2.0, 16))
}

impl Metrics {
    /// Registers all metrics with the prefix `ingress_`. Counters get the suffix `_total` when they are encoded.
    pub fn register(&self, registry: &mut Registry) {
        let IngressMetrics { requests, durations, connections } = &*self.0;

        let registry = registry.sub_registry_with_prefix("ingress");
        registry.register("requests", "Requests answered, by status", requests.clone());
        registry.register(
            "request_duration_seconds",
            "Seconds from a request to the beginning of its answer",
            durations.clone(),
        );
        registry.register("connections", "Connections of clients", connections.clone());
    }

    /// Counts a client connection as open until the returned value is dropped.
    pub(crate) fn track_connection(&self, scheme: &'static str) -> ConnectionMetrics {
        self.0.connections.get_or_create(&[("scheme", scheme)]).inc();

        // Each lookup locks its family, so the series that most requests need are looked up once.
        let ok_responses = self.0.requests.get_or_create(&ResponseLabels { scheme, code: 200 }).clone();
        let durations = self.0.durations.get_or_create(&[("scheme", scheme)]).clone();
        ConnectionMetrics { all: self.0.clone(), scheme, ok_responses, durations }
    }
}

/// The metrics of one open connection, with the most used series already looked up.
pub(crate) struct ConnectionMetrics {
    all: Arc<IngressMetrics>,
    scheme: &'static str,
    ok_responses: Counter,
    durations: Histogram,
}

impl ConnectionMetrics {
    pub(crate) fn record_response(&self, code: u16, duration: Duration) {
        match code {
            200 => self.ok_responses.inc(),
            _ => self.all.requests.get_or_create(&ResponseLabels { scheme: self.scheme, code }).inc(),
        };
        self.durations.observe(duration.as_secs_f64());
    }
}

impl Drop for ConnectionMetrics {
    fn drop(&mut self) {
        self.all.connections.get_or_create(&[("scheme", self.scheme)]).dec();
    }
}
