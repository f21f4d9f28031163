//! Which pod to evict, and the eviction message.

use std::{cmp::Reverse, sync::Arc};

use k8s_openapi::{
    api::core::v1::{Container, Pod},
    apimachinery::pkg::api::resource::Quantity,
};

use super::plan::{Filesystem, Resource, Starved};
use crate::{
    pod::{quantity, resources},
    stats::summary::{self, Disk},
};

/// A pod that may go, with what it uses; that is not known of one that has just begun.
#[derive(Debug, Clone)]
pub(super) struct Candidate {
    pub(super) pod: Arc<Pod>,
    pub(super) used: Option<summary::Pod>,
}

fn written(disks: [Option<Disk>; 2]) -> u64 {
    disks.into_iter().flatten().map(|disk| disk.used_bytes).sum()
}

/// A pod's usage of one file system.
fn disk_usage(pod: &summary::Pod, filesystem: Filesystem, amount: fn(Disk) -> u64) -> u64 {
    let total = pod.ephemeral_storage.map_or(0, amount);
    let layers = pod.containers.iter().filter_map(|container| container.rootfs).map(amount).sum();
    match filesystem {
        Filesystem::Shared => total,
        Filesystem::Node => total.saturating_sub(layers),
        Filesystem::Image => layers,
    }
}

impl Candidate {
    fn uses(&self, &Starved { resource, filesystem, .. }: &Starved) -> Option<i64> {
        let used = self.used.as_ref()?;
        let amount = match resource {
            Resource::Memory => used.used.memory.map_or(0, |memory| memory.working_set_bytes),
            Resource::Storage => disk_usage(used, filesystem, |disk| disk.used_bytes),
            Resource::Inodes => disk_usage(used, filesystem, |disk| disk.inodes_used.unwrap_or(0)),
            Resource::Processes => used.processes.map_or(0, |processes| processes.process_count),
        };
        Some(i64::try_from(amount).unwrap_or(i64::MAX))
    }

    /// Who goes first: whose use is not known, who uses more than it asked for, whose priority is lower, who uses more.
    fn rank(&self, starved: &Starved) -> (bool, bool, i32, Reverse<i64>) {
        let resource = starved.resource;
        let priority = self.pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or(0);
        let Some(used) = self.uses(starved) else { return (false, false, priority, Reverse(0)) };
        let asked = match resource {
            Resource::Memory | Resource::Storage => {
                resources::request(&self.pod, resource.name(), quantity::value)
            }
            Resource::Inodes | Resource::Processes => 0,
        };
        let exceeds = resource != Resource::Processes && used > asked;
        (true, !exceeds, priority, Reverse(used.saturating_sub(asked)))
    }
}

/// The pod that goes first.
pub(super) fn victim<'a>(starved: &Starved, candidates: &'a [Candidate]) -> Option<&'a Candidate> {
    candidates.iter().min_by_key(|candidate| candidate.rank(starved))
}

fn containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    pod.spec.iter().flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()))
}

/// Why the pod goes, in upstream's words.
pub(super) fn message(starved: &Starved, candidate: &Candidate) -> String {
    let (name, crossed) = (starved.resource.name(), starved.crossed);
    let amount = |value: u64| {
        let value = i64::try_from(value).unwrap_or(i64::MAX);
        match starved.resource {
            Resource::Memory | Resource::Storage => quantity::of_bytes(value).0,
            Resource::Inodes | Resource::Processes => value.to_string(),
        }
    };
    let mut text = format!("The node was low on resource: {name}. ");
    text +=
        &format!("Threshold quantity: {}, available: {}. ", amount(crossed.least), amount(crossed.available));
    for one in candidate.used.iter().flat_map(|used| &used.containers) {
        let used = match starved.resource {
            Resource::Memory => one.used.memory.map_or(0, |memory| memory.working_set_bytes),
            Resource::Storage => written([one.rootfs, one.logs]),
            Resource::Inodes | Resource::Processes => continue,
        };
        let Some(container) = containers(&candidate.pod).find(|container| container.name == one.name) else {
            continue;
        };
        let asked = container.resources.as_ref().and_then(|r| r.requests.as_ref()?.get(name));
        if i64::try_from(used).unwrap_or(i64::MAX) > asked.map_or(0, quantity::value) {
            let (used, asked) = (amount(used), asked.map_or("0", |asked| asked.0.as_str()));
            text += &format!(
                "Container {} was using {used}, request is {asked}, has larger consumption of {name}. ",
                one.name
            );
        }
    }
    text
}

/// What a pod may have on disk, by its own limits.
fn limit(container: &Container) -> Option<&Quantity> {
    container.resources.as_ref()?.limits.as_ref()?.get("ephemeral-storage")
}

/// Whether a pod has limits of what it has on disk.
pub(super) fn is_limited(pod: &Pod) -> bool {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let mut scratch = volumes.filter_map(|volume| volume.empty_dir.as_ref());
    scratch.any(|dir| dir.size_limit.is_some()) || containers(pod).any(|container| limit(container).is_some())
}

/// Why a pod has more on disk than it may, if so, in upstream's words.
pub(super) fn excess(candidate: &Candidate) -> Option<String> {
    let (spec, used) = (candidate.pod.spec.as_ref()?, candidate.used.as_ref()?);
    let exceeds = |used: u64, limit: &Quantity| {
        let limit = quantity::value(limit);
        limit > 0 && i64::try_from(used).unwrap_or(i64::MAX) > limit
    };
    for volume in spec.volumes.iter().flatten() {
        let Some(limit) = volume.empty_dir.as_ref().and_then(|dir| dir.size_limit.as_ref()) else { continue };
        if used.volume.iter().any(|one| one.name == volume.name && exceeds(one.disk.used_bytes, limit)) {
            return Some(format!(
                "Usage of EmptyDir volume {:?} exceeds the limit {:?}. ",
                volume.name, limit.0
            ));
        }
    }
    // As upstream has it, containers without a limit add nothing to what the pod may have, only to what it has.
    let limits = spec.containers.iter().filter_map(limit).map(quantity::value);
    let sum = Some(limits.fold(0, i64::saturating_add)).filter(|sum| *sum > 0);
    let whole = used.ephemeral_storage.map_or(0, |disk| disk.used_bytes);
    if let Some(sum) = sum.map(quantity::of_bytes).filter(|sum| exceeds(whole, sum)) {
        let text = "Pod ephemeral local storage usage exceeds the total limit of containers";
        return Some(format!("{text} {}. ", sum.0));
    }
    let over = used.containers.iter().find_map(|one| {
        let container = spec.containers.iter().find(|container| container.name == one.name)?;
        let limit = limit(container)?;
        exceeds(written([one.rootfs, one.logs]), limit).then_some((&one.name, limit))
    });
    over.map(|(name, limit)| {
        format!("Container {name} exceeded its local ephemeral storage limit {:?}. ", limit.0)
    })
}
