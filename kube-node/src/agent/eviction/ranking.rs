//! Ranks pods for eviction and builds the eviction messages.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::{
    api::core::v1::{Container, Pod},
    apimachinery::pkg::api::resource::Quantity,
};

use super::thresholds::{EvictionFilesystem, EvictionResource, StarvedResource};
use crate::{
    api::stats::summary::{self, FsStats},
    pod::{pressure::is_critical, quantity, resources, spec::priority},
};

/// Pods of one namespace that are younger than this are ranked by their combined usage.
const RECENT_POD_AGE: SignedDuration = SignedDuration::from_mins(10);
/// A pod that uses this many times less than another is not the cause of a shortage of disk space or PIDs, unless
/// it holds enough to end that shortage.
const NEGLIGIBLE_RATIO: i64 = 50;

/// An active pod with its resource usage. A pod that has not started has no usage.
#[derive(Debug, Clone)]
pub(super) struct EvictionCandidate {
    pub(super) pod: Arc<Pod>,
    pub(super) stats: Option<summary::PodSummary>,
}

fn total_used_bytes(disks: [Option<FsStats>; 2]) -> u64 {
    disks.into_iter().flatten().map(|disk| disk.used_bytes).sum()
}

/// Returns a pod's usage of one filesystem.
fn disk_usage(pod: &summary::PodSummary, filesystem: EvictionFilesystem, amount: fn(FsStats) -> u64) -> u64 {
    let total = pod.ephemeral_storage.map_or(0, amount);
    let layers = pod.containers.iter().filter_map(|container| container.rootfs).map(amount).sum();
    match filesystem {
        EvictionFilesystem::Shared | EvictionFilesystem::NodeWithLayers => total,
        EvictionFilesystem::Node => total.saturating_sub(layers),
        EvictionFilesystem::Image => layers,
        EvictionFilesystem::ImagesOnly => 0,
    }
}

/// Returns a pod's usage of the starved resource.
pub(super) fn pod_usage(used: &summary::PodSummary, starved: &StarvedResource) -> u64 {
    match starved.resource {
        EvictionResource::Memory => used.used.memory.map_or(0, |memory| memory.working_set_bytes),
        EvictionResource::Storage => disk_usage(used, starved.filesystem, |disk| disk.used_bytes),
        EvictionResource::Inodes => {
            disk_usage(used, starved.filesystem, |disk| disk.inodes_used.unwrap_or(0))
        }
        EvictionResource::Processes => used.processes.map_or(0, |processes| processes.process_count),
    }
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

impl EvictionCandidate {
    fn usage(&self, starved: &StarvedResource) -> i64 {
        let amount = self.stats.as_ref().map_or(0, |used| pod_usage(used, starved));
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

/// Returns the pod to evict first. There is none if a critical pod dwarfs all others.
pub(super) fn select_victim<'a>(
    starved: &StarvedResource,
    candidates: &'a [EvictionCandidate],
    now: Timestamp,
) -> Option<&'a EvictionCandidate> {
    let largest = candidates.iter().map(|candidate| candidate.usage(starved)).max()?;
    let evictable = || candidates.iter().filter(|candidate| !is_critical(&candidate.pod));

    // One by one, a burst of small pods would rank behind another namespace's ordinary pod.
    let mut bursts = BTreeMap::<&str, i64>::new();
    for candidate in evictable() {
        if let Some(namespace) = candidate.recent_namespace(now) {
            let sum = bursts.entry(namespace).or_default();
            *sum = sum.saturating_add(candidate.excess(starved).max(0));
        }
    }

    let rank = |candidate: &EvictionCandidate| {
        let excess = candidate.excess(starved);
        let burst = candidate.recent_namespace(now).and_then(|namespace| bursts.get(namespace)).copied();
        let combined_excess = if excess > 0 { burst.unwrap_or(excess) } else { excess };
        let held = candidate.usage(starved).max(combined_excess);
        // A memory request is a guarantee, however small the pods that exceed theirs.
        let is_negligible = starved.resource != EvictionResource::Memory
            && held < largest / NEGLIGIBLE_RATIO
            && held.unsigned_abs() < starved.shortage();
        EvictionRank {
            has_no_stats: candidate.stats.is_none(),
            is_negligible,
            is_within_request: starved.resource != EvictionResource::Processes && excess <= 0,
            priority: priority(&candidate.pod),
            combined_excess: Reverse(combined_excess),
            excess: Reverse(excess),
        }
    };
    evictable().min_by_key(|candidate| rank(candidate)).filter(|victim| !rank(victim).is_negligible)
}

/// Returns whether the evictable pods and the `images` hold enough to matter. Otherwise something else has taken the
/// resource, such as the control plane, and all pods would be evicted for nothing.
pub(super) fn is_worth_evicting(
    starved: &StarvedResource,
    candidates: &[EvictionCandidate],
    images: u64,
) -> bool {
    let enough = match starved.resource {
        EvictionResource::Memory => 25 << 20,
        EvictionResource::Storage => 64 << 20,
        EvictionResource::Inodes => 1000,
        EvictionResource::Processes => 32,
    };
    let evictable = candidates.iter().filter(|candidate| !is_critical(&candidate.pod));
    let held =
        evictable.map(|candidate| candidate.usage(starved).unsigned_abs()).fold(images, u64::saturating_add);

    // A threshold that cannot be met is set in order to see pods evicted.
    held >= starved.floor().min(enough) || starved.threshold.minimum > starved.capacity
}

fn containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    pod.spec.iter().flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()))
}

/// Builds the eviction message in upstream's format.
pub(super) fn eviction_message(starved: &StarvedResource, candidate: &EvictionCandidate) -> String {
    let name = starved.resource.name();
    let crossed = starved.threshold;
    let amount = |value: u64| {
        let value = i64::try_from(value).unwrap_or(i64::MAX);
        match starved.resource {
            EvictionResource::Memory | EvictionResource::Storage => quantity::from_bytes(value).0,
            EvictionResource::Inodes | EvictionResource::Processes => value.to_string(),
        }
    };
    let mut text = format!("The node was low on resource: {name}. ");
    text += &format!(
        "Threshold quantity: {}, available: {}. ",
        amount(crossed.minimum),
        amount(crossed.available)
    );
    for stats in candidate.stats.iter().flat_map(|used| &used.containers) {
        let used = match starved.resource {
            EvictionResource::Memory => stats.used.memory.map_or(0, |memory| memory.working_set_bytes),
            EvictionResource::Storage => total_used_bytes([stats.rootfs, stats.logs]),
            EvictionResource::Inodes | EvictionResource::Processes => continue,
        };
        let Some(container) = containers(&candidate.pod).find(|container| container.name == stats.name)
        else {
            continue;
        };
        let requested = container.resources.as_ref().and_then(|r| r.requests.as_ref()?.get(name));
        if i64::try_from(used).unwrap_or(i64::MAX) > requested.map_or(0, quantity::value) {
            let used = amount(used);
            let requested = requested.map_or("0", |requested| requested.0.as_str());
            text += &format!(
                "Container {} was using {used}, request is {requested}, has larger consumption of {name}. ",
                stats.name
            );
        }
    }
    text
}

/// Returns a container's ephemeral storage limit.
fn ephemeral_storage_limit(container: &Container) -> Option<&Quantity> {
    container.resources.as_ref()?.limits.as_ref()?.get("ephemeral-storage")
}

/// Returns whether a pod has an ephemeral storage limit or an `emptyDir` size limit.
pub(super) fn has_storage_limit(pod: &Pod) -> bool {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let mut empty_dirs = volumes.filter_map(|volume| volume.empty_dir.as_ref());
    empty_dirs.any(|dir| dir.size_limit.is_some())
        || containers(pod).any(|container| ephemeral_storage_limit(container).is_some())
}

/// Returns an eviction message in upstream's format if the pod exceeds a local storage limit.
pub(super) fn storage_limit_violation(candidate: &EvictionCandidate) -> Option<String> {
    let spec = candidate.pod.spec.as_ref()?;
    let used = candidate.stats.as_ref()?;
    let exceeds = |used: u64, limit: &Quantity| {
        let limit = quantity::value(limit);
        limit > 0 && i64::try_from(used).unwrap_or(i64::MAX) > limit
    };
    for volume in spec.volumes.iter().flatten() {
        let Some(limit) = volume.empty_dir.as_ref().and_then(|dir| dir.size_limit.as_ref()) else { continue };
        if used.volume.iter().any(|stats| stats.name == volume.name && exceeds(stats.disk.used_bytes, limit))
        {
            return Some(format!(
                "Usage of EmptyDir volume {:?} exceeds the limit {:?}. ",
                volume.name, limit.0
            ));
        }
    }
    // As upstream, containers without a limit count towards the pod's usage but add nothing to its limit.
    let limit_of = |container: &Container| ephemeral_storage_limit(container).map_or(0, quantity::value);
    let sum = Some(resources::aggregate(&candidate.pod, limit_of)).filter(|sum| *sum > 0);
    let pod_usage = used.ephemeral_storage.map_or(0, |disk| disk.used_bytes);
    if let Some(sum) = sum.map(quantity::from_bytes).filter(|sum| exceeds(pod_usage, sum)) {
        let text = "Pod ephemeral local storage usage exceeds the total limit of containers";
        return Some(format!("{text} {}. ", sum.0));
    }
    let exceeded = used.containers.iter().find_map(|stats| {
        let sidecars = spec
            .init_containers
            .iter()
            .flatten()
            .filter(|init| init.restart_policy.as_deref() == Some("Always"));
        let container =
            spec.containers.iter().chain(sidecars).find(|container| container.name == stats.name)?;
        let limit = ephemeral_storage_limit(container)?;
        exceeds(total_used_bytes([stats.rootfs, stats.logs]), limit).then_some((&stats.name, limit))
    });
    exceeded.map(|(name, limit)| {
        format!("Container {name} exceeded its local ephemeral storage limit {:?}. ", limit.0)
    })
}
