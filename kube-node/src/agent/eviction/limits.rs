//! Checks pods against their own limits for local storage. Does no I/O.
//!
//! Each check returns the eviction message, in upstream's format, if its limit is exceeded.

use k8s_openapi::{
    api::core::v1::{Container, Pod, PodSpec},
    apimachinery::pkg::api::resource::Quantity,
};

use super::ranking::{EvictionCandidate, container_disk_bytes, containers};
use crate::{
    api::stats::summary::PodSummary,
    pod::{quantity, resources},
};

/// Returns whether a pod has an ephemeral storage limit or an `emptyDir` size limit.
pub(super) fn has_storage_limit(pod: &Pod) -> bool {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let mut empty_dirs = volumes.filter_map(|volume| volume.empty_dir.as_ref());
    empty_dirs.any(|dir| dir.size_limit.is_some())
        || containers(pod).any(|container| ephemeral_storage_limit(container).is_some())
}

/// Checks the limits of a pod's `emptyDir` volumes, of the whole pod and of its containers, in that order.
pub(super) fn storage_limit_violation(candidate: &EvictionCandidate) -> Option<String> {
    let spec = candidate.pod.spec.as_ref()?;
    let usage = candidate.stats.as_ref()?;
    check_empty_dirs(spec, usage)
        .or_else(|| check_pod(&candidate.pod, usage))
        .or_else(|| check_containers(spec, usage))
}

fn check_empty_dirs(spec: &PodSpec, usage: &PodSummary) -> Option<String> {
    for volume in spec.volumes.iter().flatten() {
        let Some(limit) = volume.empty_dir.as_ref().and_then(|dir| dir.size_limit.as_ref()) else { continue };
        let name = &volume.name;
        if usage.volume.iter().any(|stats| stats.name == *name && exceeds(stats.disk.used_bytes, limit)) {
            return Some(format!("Usage of EmptyDir volume {name:?} exceeds the limit {:?}. ", limit.0));
        }
    }
    None
}

fn check_pod(pod: &Pod, usage: &PodSummary) -> Option<String> {
    // As upstream, containers without a limit count towards the pod's usage but add nothing to its limit.
    let total = resources::aggregate(pod, |container: &Container| {
        ephemeral_storage_limit(container).map_or(0, quantity::value)
    });
    if total <= 0 {
        return None;
    }

    let limit = quantity::from_bytes(total);
    let used = usage.ephemeral_storage.map_or(0, |disk| disk.used_bytes);
    if !exceeds(used, &limit) {
        return None;
    }
    Some(format!("Pod ephemeral local storage usage exceeds the total limit of containers {}. ", limit.0))
}

fn check_containers(spec: &PodSpec, usage: &PodSummary) -> Option<String> {
    for stats in &usage.containers {
        let name = &stats.name;
        if let Some(container) = app_or_sidecar(spec, name)
            && let Some(limit) = ephemeral_storage_limit(container)
            && exceeds(container_disk_bytes(stats), limit)
        {
            return Some(format!(
                "Container {name} exceeded its local ephemeral storage limit {:?}. ",
                limit.0
            ));
        }
    }
    None
}

fn app_or_sidecar<'a>(spec: &'a PodSpec, name: &str) -> Option<&'a Container> {
    let init_containers = spec.init_containers.iter().flatten();
    let sidecars = init_containers.filter(|init| init.restart_policy.as_deref() == Some("Always"));
    spec.containers.iter().chain(sidecars).find(|container| container.name == name)
}

fn ephemeral_storage_limit(container: &Container) -> Option<&Quantity> {
    container.resources.as_ref()?.limits.as_ref()?.get("ephemeral-storage")
}

/// A limit of 0 means that there is none.
fn exceeds(used_bytes: u64, limit: &Quantity) -> bool {
    let limit = quantity::value(limit);
    limit > 0 && i64::try_from(used_bytes).unwrap_or(i64::MAX) > limit
}
