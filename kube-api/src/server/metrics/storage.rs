//! Object count and watch cache metrics, computed on each scrape.

use std::fmt;
use std::sync::Arc;

use kube_api_schema::nesting;
use kube_api_schema::object::{list, meta};
use kube_api_storage::cache::{WatchCache, WatchCacheStats};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use super::cache_activity;
use crate::registry::Registry;

/// Collects the object count, watch cache and APIService availability metrics.
#[derive(Debug)]
pub(super) struct StorageMetricsCollector(pub(super) Arc<Registry>);

/// A resource and its watch cache, during one scrape.
pub(super) struct CachedResource<'c> {
    group: &'c str,
    plural: &'c str,
    pub(super) cache: &'c WatchCache,
    stats: WatchCacheStats,
}

impl<'c> CachedResource<'c> {
    pub(super) fn labels(&self) -> [(&'static str, &'c str); 2] {
        [("group", self.group), ("resource", self.plural)]
    }
}

/// A metric that is read from the statistics of each watch cache.
struct Metric<T> {
    name: &'static str,
    help: &'static str,
    read: fn(&WatchCacheStats) -> T,
}

const GAUGES: [Metric<i64>; 5] = [
    Metric {
        name: "apiserver_resource_objects",
        help: "Number of stored objects split by kind",
        read: |stats| saturating_i64(stats.objects),
    },
    Metric {
        name: "apiserver_resource_size_estimate_bytes",
        help: "Size of stored objects, as clients read them",
        read: |stats| saturating_i64(stats.bytes),
    },
    Metric {
        name: "apiserver_watch_cache_resource_version",
        help: "Current resource version of watch cache",
        read: |stats| stats.revision,
    },
    Metric {
        name: "apiserver_watch_cache_history_bytes",
        help: "Recent changes that a watch can start from, in bytes",
        read: |stats| saturating_i64(stats.history),
    },
    Metric {
        name: "apiserver_watch_cache_watchers",
        help: "Watches that are open",
        read: |stats| saturating_i64(stats.watchers),
    },
];

const COUNTERS: [Metric<u64>; 5] = [
    Metric {
        name: "apiserver_watch_cache_events_received",
        help: "Events received in watch cache",
        read: |stats| stats.counts.changes,
    },
    Metric {
        name: "apiserver_watch_cache_events_dispatched",
        help: "Events dispatched in watch cache",
        read: |stats| stats.counts.changes,
    },
    Metric {
        name: "apiserver_watch_cache_initializations",
        help: "Watch cache initializations",
        read: |stats| stats.counts.lists,
    },
    Metric {
        name: "apiserver_init_events",
        help: "Events that watches began with",
        read: |stats| stats.counts.initial_events,
    },
    Metric {
        name: "apiserver_terminated_watchers",
        help: "Watchers closed due to unresponsiveness",
        read: |stats| stats.counts.terminated_watchers,
    },
];

impl Collector for StorageMetricsCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let catalog = self.0.catalog();
        let mut resources: Vec<_> = catalog
            .caches()
            .map(|(group, plural, cache)| CachedResource { group, plural, cache, stats: cache.stats() })
            .collect();
        resources.sort_unstable_by_key(|resource| (resource.group, resource.plural));

        encode_cache_stats(&mut encoder, &resources)?;
        encode_object_counts(&mut encoder, &resources)?;
        self.encode_watch_frames(&mut encoder)?;
        encode_cache_waits(&mut encoder, &resources)?;
        cache_activity::encode(&mut encoder, &resources)?;
        self.encode_apiservice_outages(&mut encoder)?;
        self.encode_unavailable_apiservices(&mut encoder)
    }
}

impl StorageMetricsCollector {
    fn encode_watch_frames(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let name = "apiserver_watch_frames_bytes";
        let help = "Recent changes that are kept in other formats than JSON, in bytes";
        let family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        ConstGauge::new(saturating_i64(self.0.frames.bytes())).encode(family)
    }

    fn encode_apiservice_outages(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        // A counter's name gets the suffix `_total`, which tells it from the gauge below.
        let name = "aggregator_unavailable_apiservice";
        let help = "Number of times that an APIService has become unavailable";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;

        for (outage, count) in self.0.apiservice_outages.lock().iter() {
            let labels = [("name", outage.name.as_str()), ("reason", outage.reason.as_str())];
            ConstCounter::new(*count).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }

    /// Encodes the availability of each APIService.
    fn encode_unavailable_apiservices(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let name = "aggregator_unavailable_apiservice";
        let help = "Gauge of APIServices which are marked as unavailable broken down by APIService name";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;

        let Some((cache, filter)) = self.0.watch_source(("apiregistration.k8s.io", "apiservices")) else {
            return Ok(());
        };
        for entry in cache.list(&filter, 0).entries {
            let Ok(service) = nesting::parse(&entry.bytes()) else { continue };
            let is_unavailable = list(&service, "/status/conditions")
                .iter()
                .any(|condition| condition["type"] == "Available" && condition["status"] == "False");

            let labels = [("name", meta(&service, "name"))];
            ConstGauge::new(i64::from(is_unavailable)).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}

fn encode_cache_stats(encoder: &mut DescriptorEncoder<'_>, resources: &[CachedResource<'_>]) -> fmt::Result {
    for Metric { name, help, read } in GAUGES {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for resource in resources {
            ConstGauge::new(read(&resource.stats)).encode(family.encode_family(&resource.labels())?)?;
        }
    }

    for Metric { name, help, read } in COUNTERS {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for resource in resources {
            ConstCounter::new(read(&resource.stats)).encode(family.encode_family(&resource.labels())?)?;
        }
    }
    Ok(())
}

/// Encodes the same counts as `apiserver_resource_objects`, but with the group and the resource in one label.
fn encode_object_counts(
    encoder: &mut DescriptorEncoder<'_>,
    resources: &[CachedResource<'_>],
) -> fmt::Result {
    let name = "apiserver_storage_objects";
    let help = "Number of stored objects split by kind";
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;

    for CachedResource { group, plural, stats, .. } in resources {
        let resource = if group.is_empty() { (*plural).to_owned() } else { format!("{plural}.{group}") };
        let labels = [("resource", resource)];
        ConstGauge::new(saturating_i64(stats.objects)).encode(family.encode_family(&labels)?)?;
    }
    Ok(())
}

/// Encodes the bytes queued for watchers, and the time that reads wait for a fresh cache.
fn encode_cache_waits(encoder: &mut DescriptorEncoder<'_>, resources: &[CachedResource<'_>]) -> fmt::Result {
    let name = "apiserver_watch_cache_queue_bytes";
    let help = "Changes that wait for watchers, in bytes";
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for resource in resources {
        let (queued_bytes, _) = resource.cache.wait_metrics();
        ConstGauge::new(saturating_i64(queued_bytes)).encode(family.encode_family(&resource.labels())?)?;
    }

    let name = "apiserver_watch_cache_read_wait_seconds";
    let help = "Time spent waiting for a watch cache to become fresh";
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
    for resource in resources {
        let (_, waits) = resource.cache.wait_metrics();
        if waits.count() > 0 {
            waits.encode(family.encode_family(&resource.labels())?)?;
        }
    }
    Ok(())
}

fn saturating_i64(size: usize) -> i64 {
    i64::try_from(size).unwrap_or(i64::MAX)
}
