//! Measurements of the cluster, and their comparison.

use std::alloc::System;

use kube_cluster::TestCluster;
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

use crate::machine::Machine;

#[global_allocator]
static HEAP: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

#[derive(Debug)]
pub(crate) struct Sample {
    files: u64,
    containers: u64,
    objects: u64,
    /// Revisions that the store has not compacted.
    history: u64,
    leases: u64,
    watchers: u64,
    tasks: u64,
    heap_bytes: u64,
}

/// A measure's name, its value, and by how much it may vary.
type Measure = (&'static str, fn(&Sample) -> u64, u64);

const MEASURES: [Measure; 7] = [
    ("files", |sample| sample.files, 5),
    ("containers and sandboxes", |sample| sample.containers, 2),
    ("objects", |sample| sample.objects, 10),
    ("store history", |sample| sample.history, 30),
    ("store leases", |sample| sample.leases, 5),
    ("store watchers", |sample| sample.watchers, 0),
    ("tasks", |sample| sample.tasks, 3),
];

impl Sample {
    pub(crate) async fn take(cluster: &TestCluster, [one, other]: &[Machine; 2]) -> Self {
        let (store, heap) = (cluster.store().status().await.unwrap(), HEAP.stats());
        Self {
            files: (one.files() + other.files()) as u64,
            containers: (one.containers().await + other.containers().await) as u64,
            objects: store.keys,
            history: store.revision.abs_diff(store.compacted),
            leases: store.leases,
            watchers: store.watchers,
            tasks: tokio::runtime::Handle::current().metrics().num_alive_tasks() as u64,
            heap_bytes: (heap.bytes_allocated - heap.bytes_deallocated) as u64,
        }
    }
}

/// Compares the last quarter of the samples with the second; in the first, histories and caches fill up.
///
/// The lowest late value is compared with the highest early one, so that a sample taken at a busy moment does not count as growth.
pub(crate) fn assert_no_growth(samples: &[Sample], heap_bytes_per_cycle: u64) {
    let quarter = samples.len() / 4;
    let (early, late) = (&samples[quarter..2 * quarter], &samples[3 * quarter..]);
    let growth = |&(name, value, tolerance): &Measure| {
        let (before, after) = (early.iter().map(value).max()?, late.iter().map(value).min()?);
        (after > before + tolerance).then(|| format!("{name} grew from {before} to {after}"))
    };
    let heap: Measure = ("heap bytes", |sample| sample.heap_bytes, heap_bytes_per_cycle * quarter as u64);
    assert_eq!(Vec::from_iter(MEASURES.iter().chain([&heap]).filter_map(growth)), [""; 0]);
}
