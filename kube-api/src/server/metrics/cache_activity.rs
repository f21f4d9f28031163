//! The metrics of lists, and of the watch caches' initializations and store watches. A series appears with its first
//! observation.

use std::fmt;
use std::sync::atomic::Ordering::Relaxed;

use kube_api_storage::cache::WatchCacheActivity;
use kube_api_storage::metrics::histogram::AtomicHistogram;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;

use super::storage::{WatchCacheWithResource, labels};

/// The labels of a series besides `group` and `resource`.
type ExtraLabels = &'static [(&'static str, &'static str)];
type CounterSeries = (ExtraLabels, fn(&WatchCacheActivity) -> u64);
type HistogramSeries = (ExtraLabels, fn(&WatchCacheActivity) -> &AtomicHistogram);

const CACHE: (&str, &str) = ("storage", "watchcache");
const STORE: (&str, &str) = ("storage", "etcd");

/// The name, help text and series of each counter.
const COUNTERS: &[(&str, &str, &[CounterSeries])] = &[
    (
        "apiserver_watch_cache_initialization_errors",
        "Failed watch cache initializations",
        &[(&[], |it| it.initialization_errors.load(Relaxed))],
    ),
    (
        "apiserver_storage_events_received",
        "Events received from the store",
        &[(&[], |it| it.dispatches.count())],
    ),
    (
        "etcd_bookmark",
        "Progress notifications received from the store",
        &[(&[], |it| it.bookmarks.load(Relaxed))],
    ),
    (
        "apiserver_storage_decode_errors",
        "Stored objects that could not be decoded",
        &[(&[], |it| it.decode_errors.load(Relaxed))],
    ),
    (
        "apiserver_storage_list",
        "Lists served",
        &[(&[CACHE], |it| it.cache_lists.load(Relaxed)), (&[STORE], |it| it.store_lists.count())],
    ),
    (
        "apiserver_storage_list_fetched_objects",
        "Objects read from the store for lists",
        &[(&[STORE], |it| it.fetched_from_store.load(Relaxed))],
    ),
    (
        "apiserver_storage_list_returned_objects",
        "Objects returned by lists",
        &[
            (&[CACHE], |it| it.returned_from_cache.load(Relaxed)),
            (&[STORE], |it| it.returned_from_store.load(Relaxed)),
        ],
    ),
];

const HISTOGRAMS: &[(&str, &str, HistogramSeries)] = &[
    (
        "apiserver_watch_cache_initialization_duration_seconds",
        "Duration of watch cache initializations",
        (&[], |it| &it.initializations),
    ),
    (
        "apiserver_watch_events_dispatch_duration_seconds",
        "Time from an event's arrival from the store until it is queued for watchers",
        (&[("stage", "total")], |it| &it.dispatches),
    ),
    (
        "apiserver_storage_list_duration_seconds",
        "Duration of lists from the store, with decoding",
        (&[("streamed", "false")], |it| &it.store_lists),
    ),
];

pub(super) fn encode(encoder: &mut DescriptorEncoder<'_>, all: &[WatchCacheWithResource<'_>]) -> fmt::Result {
    for &(name, help, series) in COUNTERS {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (cached, &(extra, read)) in
            all.iter().flat_map(|cached| series.iter().map(move |it| (cached, it)))
        {
            let count = read(cached.2.activity());
            if count > 0 {
                ConstCounter::new(count)
                    .encode(family.encode_family(&[&labels(cached)[..], extra].concat())?)?;
            }
        }
    }
    for &(name, help, (extra, read)) in HISTOGRAMS {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for cached in all {
            let histogram = read(cached.2.activity());
            if histogram.count() > 0 {
                histogram.encode(family.encode_family(&[&labels(cached)[..], extra].concat())?)?;
            }
        }
    }
    Ok(())
}
