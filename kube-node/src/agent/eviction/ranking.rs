//! Ranks pods for eviction and builds the eviction messages. Does no I/O.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Container, Pod};

use super::thresholds::{EvictionFilesystem, EvictionResource, StarvedResource};
use crate::{
    api::stats::summary::{ContainerSummary, FsStats, PodSummary},
    pod::{pressure::is_critical, quantity, resources, spec::priority},
};

/// Pods of one namespace that are younger than this are ranked by their combined usage.
const RECENT_POD_AGE: SignedDuration = SignedDuration::from_mins(10);
/// A pod that uses this many times less than another is not the cause of a shortage of disk space or PIDs, unless
/// it holds enough to end that shortage.
const NEGLIGIBLE_RATIO: i64 = 50;

/// The amount of each resource that always makes evicting worthwhile.
const WORTHWHILE_MEMORY_BYTES: u64 = 25 << 20;
const WORTHWHILE_STORAGE_BYTES: u64 = 64 << 20;
const WORTHWHILE_INODES: u64 = 1000;
const WORTHWHILE_PROCESSES: u64 = 32;

/// An active pod with its resource usage. A pod that has not started has no usage.
#[derive(Debug, Clone)]
pub(super) struct EvictionCandidate {
    pub(super) pod: Arc<Pod>,
    pub(super) stats: Option<PodSummary>,
}

/// The order of eviction: the least rank goes first. Fields are compared from top to bottom.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct EvictionRank {
    /// Upstream evicts pods without stats first, but they run nothing, so that frees nothing.
    has_no_stats: bool,
    is_negligible: bool,
    is_within_request: bool,
    priority: i32,
    combined_excess: Reverse<i64>,
    excess: Reverse<i64>,
}

/// The facts about all candidates against which each of them is ranked.
struct Ranking<'a> {
    starved: &'a StarvedResource,
    now: Timestamp,
    /// The highest usage of any pod, including the critical ones.
    largest_usage: i64,
    /// The combined excess of the recently started pods, by namespace. One by one, a burst of small pods would
    /// rank behind another namespace's ordinary pod.
    bursts: BTreeMap<&'a str, i64>,
}

/// Returns the pod to evict first. There is none if a critical pod dwarfs all others.
pub(super) fn select_victim<'a>(
    starved: &StarvedResource,
    candidates: &'a [EvictionCandidate],
    now: Timestamp,
) -> Option<&'a EvictionCandidate> {
    let ranking = Ranking::new(starved, candidates, now);
    let victim = evictable(candidates).min_by_key(|candidate| ranking.rank(candidate))?;
    if ranking.rank(victim).is_negligible { None } else { Some(victim) }
}

/// Returns whether the evictable pods and the `images` hold enough to matter. Otherwise something else has taken the
/// resource, such as the control plane, and all pods would be evicted for nothing.
pub(super) fn is_worth_evicting(
    starved: &StarvedResource,
    candidates: &[EvictionCandidate],
    images: u64,
) -> bool {
    // A threshold that cannot be met is set in order to see pods evicted.
    if starved.threshold.minimum > starved.capacity {
        return true;
    }

    let worthwhile = match starved.resource {
        EvictionResource::Memory => WORTHWHILE_MEMORY_BYTES,
        EvictionResource::Storage => WORTHWHILE_STORAGE_BYTES,
        EvictionResource::Inodes => WORTHWHILE_INODES,
        EvictionResource::Processes => WORTHWHILE_PROCESSES,
    };
    let held = evictable(candidates)
        .map(|candidate| candidate.usage(starved).unsigned_abs())
        .fold(images, u64::saturating_add);
    held >= starved.floor().min(worthwhile)
}

/// Returns a pod's usage of the starved resource.
pub(super) fn pod_usage(stats: &PodSummary, starved: &StarvedResource) -> u64 {
    match starved.resource {
        EvictionResource::Memory => stats.used.memory.map_or(0, |memory| memory.working_set_bytes),
        EvictionResource::Storage => disk_usage(stats, starved.filesystem, |disk| disk.used_bytes),
        EvictionResource::Inodes => {
            disk_usage(stats, starved.filesystem, |disk| disk.inodes_used.unwrap_or(0))
        }
        EvictionResource::Processes => stats.processes.map_or(0, |processes| processes.process_count),
    }
}

/// Builds the eviction message in upstream's format.
pub(super) fn eviction_message(starved: &StarvedResource, candidate: &EvictionCandidate) -> String {
    let resource = starved.resource;
    let mut message = format!(
        "The node was low on resource: {}. Threshold quantity: {}, available: {}. ",
        resource.name(),
        format_amount(resource, starved.threshold.minimum),
        format_amount(resource, starved.threshold.available)
    );

    let Some(pod_stats) = &candidate.stats else { return message };
    for stats in &pod_stats.containers {
        if let Some(sentence) = describe_excess(resource, &candidate.pod, stats) {
            message.push_str(&sentence);
        }
    }
    message
}

/// Returns the bytes of a container's writable layer and logs.
pub(super) fn container_disk_bytes(stats: &ContainerSummary) -> u64 {
    stats.rootfs.map_or(0, |disk| disk.used_bytes) + stats.logs.map_or(0, |disk| disk.used_bytes)
}

/// Returns a pod's app containers and init containers.
pub(super) fn containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    pod.spec.iter().flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()))
}

impl EvictionCandidate {
    fn usage(&self, starved: &StarvedResource) -> i64 {
        let amount = self.stats.as_ref().map_or(0, |stats| pod_usage(stats, starved));
        i64::try_from(amount).unwrap_or(i64::MAX)
    }

    /// Returns the usage above the pod's request, which is negative below it.
    fn excess(&self, starved: &StarvedResource) -> i64 {
        let requested = match starved.resource {
            EvictionResource::Memory | EvictionResource::Storage => {
                resources::pod_request(&self.pod, starved.resource.name(), quantity::value)
            }
            EvictionResource::Inodes | EvictionResource::Processes => 0,
        };
        self.usage(starved).saturating_sub(requested)
    }

    /// Returns the pod's namespace, if the pod has started recently.
    fn recent_namespace(&self, now: Timestamp) -> Option<&str> {
        let started = self.pod.status.as_ref()?.start_time.as_ref()?.0;
        if now.duration_since(started) >= RECENT_POD_AGE {
            return None;
        }
        self.pod.metadata.namespace.as_deref()
    }
}

impl<'a> Ranking<'a> {
    fn new(starved: &'a StarvedResource, candidates: &'a [EvictionCandidate], now: Timestamp) -> Self {
        let largest_usage = candidates.iter().map(|candidate| candidate.usage(starved)).max().unwrap_or(0);

        let mut bursts = BTreeMap::<&str, i64>::new();
        for candidate in evictable(candidates) {
            if let Some(namespace) = candidate.recent_namespace(now) {
                let sum = bursts.entry(namespace).or_default();
                *sum = sum.saturating_add(candidate.excess(starved).max(0));
            }
        }
        Self { starved, now, largest_usage, bursts }
    }

    fn rank(&self, candidate: &EvictionCandidate) -> EvictionRank {
        let starved = self.starved;

        // A pod within its request is not blamed for the burst in its namespace.
        let excess = candidate.excess(starved);
        let burst =
            candidate.recent_namespace(self.now).and_then(|namespace| self.bursts.get(namespace).copied());
        let combined_excess = if excess > 0 { burst.unwrap_or(excess) } else { excess };

        // A memory request is a guarantee, however small the pods that exceed theirs.
        let held = candidate.usage(starved).max(combined_excess);
        let is_negligible = starved.resource != EvictionResource::Memory
            && held < self.largest_usage / NEGLIGIBLE_RATIO
            && held.unsigned_abs() < starved.shortage();

        EvictionRank {
            has_no_stats: candidate.stats.is_none(),
            is_negligible,
            is_within_request: starved.resource != EvictionResource::Processes && excess <= 0,
            priority: priority(&candidate.pod),
            combined_excess: Reverse(combined_excess),
            excess: Reverse(excess),
        }
    }
}

fn evictable(candidates: &[EvictionCandidate]) -> impl Iterator<Item = &EvictionCandidate> {
    candidates.iter().filter(|candidate| !is_critical(&candidate.pod))
}

/// Returns a pod's usage of one filesystem. `amount` picks either the bytes or the inodes.
fn disk_usage(pod: &PodSummary, filesystem: EvictionFilesystem, amount: fn(FsStats) -> u64) -> u64 {
    let total = pod.ephemeral_storage.map_or(0, amount);
    let layers = pod.containers.iter().filter_map(|container| container.rootfs).map(amount).sum();
    match filesystem {
        EvictionFilesystem::Shared | EvictionFilesystem::NodeWithLayers => total,
        EvictionFilesystem::Node => total.saturating_sub(layers),
        EvictionFilesystem::Image => layers,
        EvictionFilesystem::ImagesOnly => 0,
    }
}

/// Returns the sentence of an eviction message about a container that uses more than it requests.
fn describe_excess(resource: EvictionResource, pod: &Pod, stats: &ContainerSummary) -> Option<String> {
    let used = match resource {
        EvictionResource::Memory => stats.used.memory.map_or(0, |memory| memory.working_set_bytes),
        EvictionResource::Storage => container_disk_bytes(stats),
        // Containers cannot request these.
        EvictionResource::Inodes | EvictionResource::Processes => return None,
    };

    let container = containers(pod).find(|container| container.name == stats.name)?;
    let requests = container.resources.as_ref().and_then(|resources| resources.requests.as_ref());
    let request = requests.and_then(|requests| requests.get(resource.name()));
    if i64::try_from(used).unwrap_or(i64::MAX) <= request.map_or(0, quantity::value) {
        return None;
    }

    Some(format!(
        "Container {} was using {}, request is {}, has larger consumption of {}. ",
        stats.name,
        format_amount(resource, used),
        request.map_or("0", |request| request.0.as_str()),
        resource.name()
    ))
}

fn format_amount(resource: EvictionResource, amount: u64) -> String {
    let amount = i64::try_from(amount).unwrap_or(i64::MAX);
    match resource {
        EvictionResource::Memory | EvictionResource::Storage => quantity::from_bytes(amount).0,
        EvictionResource::Inodes | EvictionResource::Processes => amount.to_string(),
    }
}
