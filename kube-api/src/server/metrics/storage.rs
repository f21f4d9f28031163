//! How much is stored and cached, looked up whenever somebody reads.

use std::sync::Arc;

use kube_api_schema::nesting;
use kube_api_schema::object::meta;
use kube_api_schema::pointer::Reach;
use kube_api_storage::cache::{Cache, Sizes};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use serde_json::Value;

use crate::registry::Registry;

/// See the module.
#[derive(Debug)]
pub(super) struct Storage(pub(super) Arc<Registry>);

/// Name, help and value.
type Line<N> = (&'static str, &'static str, fn(&Sizes) -> N);

fn number(size: usize) -> i64 {
    i64::try_from(size).unwrap_or(i64::MAX)
}

const GAUGES: [Line<i64>; 5] = [
    ("apiserver_resource_objects", "Number of stored objects split by kind", |sizes| number(sizes.objects)),
    ("apiserver_resource_size_estimate_bytes", "Size of stored objects, as clients read them", |sizes| {
        number(sizes.bytes)
    }),
    ("apiserver_watch_cache_resource_version", "Current resource version of watch cache", |sizes| {
        sizes.revision
    }),
    (
        "apiserver_watch_cache_history_bytes",
        "Recent changes that a watch can start from, in bytes",
        |sizes| number(sizes.history),
    ),
    ("apiserver_watch_cache_watchers", "Watches that are open", |sizes| number(sizes.watchers)),
];

const COUNTERS: [Line<u64>; 5] = [
    ("apiserver_watch_cache_events_received", "Events received in watch cache", |sizes| sizes.counts.changes),
    ("apiserver_watch_cache_events_dispatched", "Events dispatched in watch cache", |sizes| {
        sizes.counts.changes
    }),
    ("apiserver_watch_cache_initializations", "Watch cache initializations", |sizes| sizes.counts.lists),
    ("apiserver_init_events", "Events that watches began with", |sizes| sizes.counts.initial),
    ("apiserver_terminated_watchers", "Watchers closed due to unresponsiveness", |sizes| sizes.counts.cut),
];

/// Group and plural of a resource with its cache.
type Cached<'c> = (&'c str, &'c str, &'c Cache);

fn labels<'c>((group, plural, _): &Cached<'c>) -> [(&'static str, &'c str); 2] {
    [("group", *group), ("resource", *plural)]
}

impl Collector for Storage {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let catalog = self.0.catalog();
        let mut all: Vec<Cached<'_>> = catalog.caches().collect();
        all.sort_unstable_by_key(|(group, plural, _)| (*group, *plural));
        let sizes: Vec<Sizes> = all.iter().map(|(.., cache)| cache.sizes()).collect();
        for (name, help, read) in GAUGES {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (cached, sizes) in all.iter().zip(&sizes) {
                ConstGauge::new(read(sizes)).encode(family.encode_family(&labels(cached))?)?;
            }
        }
        for (name, help, read) in COUNTERS {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for (cached, sizes) in all.iter().zip(&sizes) {
                ConstCounter::new(read(sizes)).encode(family.encode_family(&labels(cached))?)?;
            }
        }
        let (name, help) = ("apiserver_storage_objects", "Number of stored objects split by kind");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for ((group, plural, _), sizes) in all.iter().zip(&sizes) {
            let resource = if group.is_empty() { (*plural).to_owned() } else { format!("{plural}.{group}") };
            ConstGauge::new(number(sizes.objects))
                .encode(family.encode_family(&[("resource", resource)])?)?;
        }
        let (name, help) = (
            "apiserver_watch_frames_bytes",
            "Recent changes that are kept in other formats than JSON, in bytes",
        );
        let family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        ConstGauge::new(number(self.0.frames.bytes())).encode(family)?;
        waits(&mut encoder, &all)?;
        self.unavailable(&mut encoder)
    }
}

/// What waits for watchers, and how long readers do.
fn waits(encoder: &mut DescriptorEncoder<'_>, all: &[Cached<'_>]) -> std::fmt::Result {
    let (name, help) = ("apiserver_watch_cache_queue_bytes", "Changes that wait for watchers, in bytes");
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for cached in all {
        let (queued, _) = cached.2.waits();
        ConstGauge::new(number(queued)).encode(family.encode_family(&labels(cached))?)?;
    }
    let (name, help) =
        ("apiserver_watch_cache_read_wait_seconds", "Time spent waiting for a watch cache to become fresh");
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
    for cached in all {
        let (_, waits) = cached.2.waits();
        if waits.count() > 0 {
            waits.encode(family.encode_family(&labels(cached))?)?;
        }
    }
    Ok(())
}

impl Storage {
    /// Which API services have nobody to answer.
    fn unavailable(&self, encoder: &mut DescriptorEncoder<'_>) -> std::fmt::Result {
        let (name, help) = (
            "aggregator_unavailable_apiservice",
            "Gauge of APIServices which are marked as unavailable broken down by APIService name",
        );
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        let Some((cache, filter)) = self.0.source(("apiregistration.k8s.io", "apiservices")) else {
            return Ok(());
        };
        for entry in cache.list(&filter, 0).1 {
            let Ok(service) = nesting::parse(&entry.bytes()) else { continue };
            let conditions = service.at("/status/conditions").and_then(Value::as_array);
            let is_gone = |one: &Value| one["type"] == "Available" && one["status"] == "False";
            let gone = conditions.into_iter().flatten().any(is_gone);
            let labels = [("name", meta(&service, "name"))];
            ConstGauge::new(i64::from(gone)).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}
