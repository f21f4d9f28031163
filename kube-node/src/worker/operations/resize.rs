//! In-place resize of running containers.

use k8s_openapi::api::core::v1::ResourceRequirements;

use super::PodSnapshot;
use crate::{
    Error, Result,
    pod::{resize::ContainerResize, spec::pod_ref},
    seam::{ContainerFilter, ContainerId, Resources, StatsScope},
};

/// Resizes containers one at a time. The pod's cgroup limits are raised before and lowered after them, so
/// that the pod never has less than its containers. The containers already resized are returned even on
/// failure.
pub(super) async fn resize(
    snapshot: &PodSnapshot,
    changes: &[ContainerResize],
) -> (Vec<(ContainerId, ResourceRequirements)>, Result<()>) {
    let mut applied = Vec::new();
    let result = apply_changes(snapshot, changes, &mut applied).await;
    (applied, result)
}

async fn apply_changes(
    snapshot: &PodSnapshot,
    changes: &[ContainerResize],
    applied: &mut Vec<(ContainerId, ResourceRequirements)>,
) -> Result<()> {
    let desired = snapshot.context.container_manager.pod_resources(&snapshot.pod);
    let before = snapshot
        .context
        .container_manager
        .pod_resources(snapshot.actuated_pod.as_ref().unwrap_or(&snapshot.pod));
    check_memory(snapshot, changes).await?;
    check_pod_memory(snapshot, &before, &desired).await?;
    let _shared = snapshot.context.container_manager.cgroup_lock.read().await;
    update_pod_cgroup(snapshot, increased_limits(&before, &desired)).await?;
    for ContainerResize { id, name, .. } in changes {
        let Some(container) = snapshot.container(name) else { continue };
        let resources =
            snapshot.context.container_manager.container_resources(&snapshot.pod, &container.spec).await?;
        snapshot.context.runtime.update_container(id, &resources).await?;
        applied.push((id.clone(), container.spec.resources.clone().unwrap_or_default()));
    }
    update_pod_cgroup(snapshot, desired).await
}

/// Updates the pod's cgroup limits before a container restarts, because it may restart with different resources.
pub(super) async fn before_restart(snapshot: &PodSnapshot) {
    let _shared = snapshot.context.container_manager.cgroup_lock.read().await;
    let desired = snapshot
        .context
        .container_manager
        .pod_resources(snapshot.actuated_pod.as_ref().unwrap_or(&snapshot.pod));
    if let Err(error) = update_pod_cgroup(snapshot, desired).await {
        tracing::warn!(pod = %pod_ref(&snapshot.pod), %error, "failed to resize the pod's cgroup");
    }
}

async fn update_pod_cgroup(snapshot: &PodSnapshot, resources: Resources) -> Result<()> {
    match &snapshot.sandbox {
        Some(sandbox) if resources != Resources::default() => {
            snapshot.context.runtime.update_sandbox(&sandbox.id, &resources).await
        }
        _ => Ok(()),
    }
}

/// Returns the pod cgroup limits that a resize raises, without those that it lowers.
fn increased_limits(before: &Resources, desired: &Resources) -> Resources {
    let grows = |from: Option<i64>, to| from.is_some() && from < to;
    let cpu = grows(before.cpu_quota, desired.cpu_quota);
    let memory = grows(before.memory_limit, desired.memory_limit);
    Resources {
        cpu_quota: desired.cpu_quota.filter(|_| cpu),
        cpu_period: desired.cpu_period.filter(|_| cpu),
        memory_limit: desired.memory_limit.filter(|_| memory),
        // A memory limit alone would turn swap off.
        unified: if memory { desired.unified.clone() } else { Default::default() },
        ..Resources::default()
    }
}

/// Rejects a pod-level memory limit below the total usage of all containers.
async fn check_pod_memory(snapshot: &PodSnapshot, before: &Resources, desired: &Resources) -> Result<()> {
    let has_pod_level_resources = snapshot.pod.spec.as_ref().is_some_and(|spec| spec.resources.is_some());
    let shrinks =
        |limit: &i64| has_pod_level_resources && before.memory_limit.is_none_or(|before| *limit < before);
    let Some(limit) = desired.memory_limit.filter(shrinks) else { return Ok(()) };
    let mut used = 0_u64;
    for (_, id) in snapshot.running.iter() {
        used = used.saturating_add(memory_usage(snapshot, id).await?);
    }
    match used < u64::try_from(limit).unwrap_or_default() {
        true => Ok(()),
        false => Err(Error::Failed(format!(
            "cannot decrease memory limits: attempting to set pod memory limit ({limit}) below current usage ({used})"
        ))),
    }
}

async fn memory_usage(snapshot: &PodSnapshot, id: &ContainerId) -> Result<u64> {
    let stats =
        snapshot.context.runtime.stats(&ContainerFilter::by_id(id.clone()), StatsScope::CpuAndMemory).await?;
    Ok(stats.first().map_or(0, |stats| stats.memory_working_set))
}

/// Rejects a container memory limit below its current usage, which would trigger an OOM kill.
async fn check_memory(snapshot: &PodSnapshot, changes: &[ContainerResize]) -> Result<()> {
    let mut errors = Vec::new();
    for change in changes.iter().filter(|change| change.lowers_memory_limit()) {
        let used = memory_usage(snapshot, &change.id).await?;
        let limit = change.to.memory[1];
        if used >= u64::try_from(limit).unwrap_or_default() {
            errors.push(format!(
                "attempting to set container {:?} memory limit ({limit}) below current usage ({used})",
                change.name
            ));
        }
    }
    match errors.len() {
        0 => Ok(()),
        1 => Err(Error::Failed(format!("cannot decrease memory limits: {}", errors.concat()))),
        _ => Err(Error::Failed(format!("cannot decrease memory limits: [{}]", errors.join(", ")))),
    }
}
