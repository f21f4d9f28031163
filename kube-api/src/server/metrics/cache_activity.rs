//! The metrics of lists, and of the watch caches' initializations and store watches. A series appears with its first
//! observation.

use std::fmt;
use std::sync::atomic::Ordering::Relaxed;

use kube_api_storage::cache::WatchCacheActivity;
use kube_api_storage::metrics::histogram::AtomicHistogram;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;

use super::storage::CachedResource;

/// The names and values of labels besides `group` and `resource`.
type ExtraLabels = &'static [(&'static str, &'static str)];

const FROM_CACHE: ExtraLabels = &[("storage", "watchcache")];
const FROM_STORE: ExtraLabels = &[("storage", "etcd")];

/// A counter with one or more series for each resource.
struct Counter {
    name: &'static str,
    help: &'static str,
    series: &'static [Series],
}

struct Series {
    labels: ExtraLabels,
    read: fn(&WatchCacheActivity) -> u64,
}

/// A histogram with one series for each resource.
struct Histogram {
    name: &'static str,
    help: &'static str,
    labels: ExtraLabels,
    read: fn(&WatchCacheActivity) -> &AtomicHistogram,
}

const COUNTERS: &[Counter] = &[
    Counter {
        name: "apiserver_watch_cache_initialization_errors",
        help: "Failed watch cache initializations",
        series: &[Series { labels: &[], read: |activity| activity.initialization_errors.load(Relaxed) }],
    },
    Counter {
        name: "apiserver_storage_events_received",
        help: "Events received from the store",
        series: &[Series { labels: &[], read: |activity| activity.dispatches.count() }],
    },
    Counter {
        name: "etcd_bookmark",
        help: "Progress notifications received from the store",
        series: &[Series { labels: &[], read: |activity| activity.bookmarks.load(Relaxed) }],
    },
    Counter {
        name: "apiserver_storage_decode_errors",
        help: "Stored objects that could not be decoded",
        series: &[Series { labels: &[], read: |activity| activity.decode_errors.load(Relaxed) }],
    },
    Counter {
        name: "apiserver_storage_list",
        help: "Lists served",
        series: &[
            Series { labels: FROM_CACHE, read: |activity| activity.cache_lists.load(Relaxed) },
            Series { labels: FROM_STORE, read: |activity| activity.store_lists.count() },
        ],
    },
    Counter {
        name: "apiserver_storage_list_fetched_objects",
        help: "Objects read from the store for lists",
        series: &[Series { labels: FROM_STORE, read: |activity| activity.fetched_from_store.load(Relaxed) }],
    },
    Counter {
        name: "apiserver_storage_list_returned_objects",
        help: "Objects returned by lists",
        series: &[
            Series { labels: FROM_CACHE, read: |activity| activity.returned_from_cache.load(Relaxed) },
            Series { labels: FROM_STORE, read: |activity| activity.returned_from_store.load(Relaxed) },
        ],
    },
];

const HISTOGRAMS: &[Histogram] = &[
    Histogram {
        name: "apiserver_watch_cache_initialization_duration_seconds",
        help: "Duration of watch cache initializations",
        labels: &[],
        read: |activity| &activity.initializations,
    },
    Histogram {
        name: "apiserver_watch_events_dispatch_duration_seconds",
        help: "Time from an event's arrival from the store until it is queued for watchers",
        labels: &[("stage", "total")],
        read: |activity| &activity.dispatches,
    },
    Histogram {
        name: "apiserver_storage_list_duration_seconds",
        help: "Duration of lists from the store, with decoding",
        labels: &[("streamed", "false")],
        read: |activity| &activity.store_lists,
    },
];

/// Encodes the activity of the resources' watch caches.
pub(super) fn encode(encoder: &mut DescriptorEncoder<'_>, resources: &[CachedResource<'_>]) -> fmt::Result {
    for counter in COUNTERS {
        let mut family = encoder.encode_descriptor(counter.name, counter.help, None, MetricType::Counter)?;
        for resource in resources {
            for series in counter.series {
                let count = (series.read)(resource.cache.activity());
                if count > 0 {
                    let labels = all_labels(resource, series.labels);
                    ConstCounter::new(count).encode(family.encode_family(&labels)?)?;
                }
            }
        }
    }

    for metric in HISTOGRAMS {
        let mut family = encoder.encode_descriptor(metric.name, metric.help, None, MetricType::Histogram)?;
        for resource in resources {
            let histogram = (metric.read)(resource.cache.activity());
            if histogram.count() > 0 {
                let labels = all_labels(resource, metric.labels);
                histogram.encode(family.encode_family(&labels)?)?;
            }
        }
    }
    Ok(())
}

fn all_labels<'c>(resource: &CachedResource<'c>, extra: ExtraLabels) -> Vec<(&'static str, &'c str)> {
    let mut labels = resource.labels().to_vec();
    labels.extend_from_slice(extra);
    labels
}
