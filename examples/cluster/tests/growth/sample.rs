//! Samples the cluster's resource usage, and compares samples to detect leaks.

use std::alloc::System;

use kube_cluster::TestCluster;
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

use crate::machine::SimulatedMachine;

#[global_allocator]
static HEAP: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

#[derive(Debug)]
pub(crate) struct UsageSample {
    files: u64,
    containers: u64,
    objects: u64,
    /// The number of store revisions that are not compacted yet.
    uncompacted_revisions: u64,
    leases: u64,
    watchers: u64,
    tasks: u64,
    heap_bytes: u64,
}

/// A metric's name, getter and tolerated growth.
type UsageMetric = (&'static str, fn(&UsageSample) -> u64, u64);

const METRICS: [UsageMetric; 7] = [
    ("files", |sample| sample.files, 5),
    ("containers and sandboxes", |sample| sample.containers, 2),
    ("objects", |sample| sample.objects, 10),
    ("store history", |sample| sample.uncompacted_revisions, 30),
    ("store leases", |sample| sample.leases, 5),
    ("store watchers", |sample| sample.watchers, 0),
    ("tasks", |sample| sample.tasks, 3),
];

impl UsageSample {
    pub(crate) async fn take(cluster: &TestCluster, [first, second]: &[SimulatedMachine; 2]) -> Self {
        let store = cluster.store().status().await.unwrap();
        let heap = HEAP.stats();
        Self {
            files: (first.file_count() + second.file_count()) as u64,
            containers: (first.container_count().await + second.container_count().await) as u64,
            objects: store.keys,
            uncompacted_revisions: store.revision.abs_diff(store.compacted),
            leases: store.leases,
            watchers: store.watchers,
            tasks: tokio::runtime::Handle::current().metrics().num_alive_tasks() as u64,
            heap_bytes: (heap.bytes_allocated - heap.bytes_deallocated) as u64,
        }
    }
}

/// Asserts that the last quarter of the samples is no higher than the second. The first quarter is skipped,
/// because histories and caches fill up during it.
///
/// The minimum of the last quarter of the samples is compared with the maximum of the second quarter, so that
/// a sample taken under load does not count as growth.
pub(crate) fn assert_no_growth(samples: &[UsageSample], heap_bytes_per_cycle: u64) {
    let quarter = samples.len() / 4;
    let early = &samples[quarter..2 * quarter];
    let late = &samples[3 * quarter..];
    let growth = |&(name, value, tolerance): &UsageMetric| {
        let before = early.iter().map(value).max()?;
        let after = late.iter().map(value).min()?;
        (after > before + tolerance).then(|| format!("{name} grew from {before} to {after}"))
    };
    let heap: UsageMetric = ("heap bytes", |sample| sample.heap_bytes, heap_bytes_per_cycle * quarter as u64);
    assert_eq!(Vec::from_iter(METRICS.iter().chain([&heap]).filter_map(growth)), [""; 0]);
}
