//! What the proxy counts.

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
pub struct Metrics(Arc<Families>);

type OfScheme = [(&'static str, &'static str); 1];

#[derive(Debug)]
struct Families {
    requests: Family<OfAnswer, Counter>,
    durations: Family<OfScheme, Histogram>,
    connections: Family<OfScheme, Gauge>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfAnswer {
    scheme: &'static str,
    code: u16,
}

impl Default for Families {
    fn default() -> Self {
        let durations = || Histogram::new(exponential_buckets(0.001, 2.0, 16));
        Self {
            requests: Family::default(),
            durations: Family::new_with_constructor(durations),
            connections: Family::default(),
        }
    }
}

impl Metrics {
    /// Registers all metrics with the prefix `ingress_`. Counters get the suffix `_total` when they are encoded.
    pub fn register(&self, registry: &mut Registry) {
        let (registry, all) = (registry.sub_registry_with_prefix("ingress"), &*self.0);
        registry.register("requests", "Requests answered, by status", all.requests.clone());
        let durations = "Seconds from a request to the beginning of its answer";
        registry.register("request_duration_seconds", durations, all.durations.clone());
        registry.register("connections", "Connections of clients", all.connections.clone());
    }

    /// Counts a connection until the value is dropped.
    pub(crate) fn connected(&self, scheme: &'static str) -> Connected {
        self.0.connections.get_or_create(&[("scheme", scheme)]).inc();
        let fine = self.0.requests.get_or_create(&OfAnswer { scheme, code: 200 }).clone();
        let durations = self.0.durations.get_or_create(&[("scheme", scheme)]).clone();
        Connected { all: self.0.clone(), scheme, fine, durations }
    }
}

/// A connection that counts, with what most of its requests need already looked up.
pub(crate) struct Connected {
    all: Arc<Families>,
    scheme: &'static str,
    fine: Counter,
    durations: Histogram,
}

impl Connected {
    pub(crate) fn answered(&self, code: u16, took: Duration) {
        match code {
            200 => self.fine.inc(),
            _ => self.all.requests.get_or_create(&OfAnswer { scheme: self.scheme, code }).inc(),
        };
        self.durations.observe(took.as_secs_f64());
    }
}

impl Drop for Connected {
    fn drop(&mut self) {
        self.all.connections.get_or_create(&[("scheme", self.scheme)]).dec();
    }
}
