//! In-place resize of running containers.

use super::{AppliedResources, PodSnapshot, aggregate};
use crate::{
    Error, Result,
    pod::{resize::ContainerResize, spec::pod_ref},
    seam::{ContainerFilter, ContainerId, Resources, StatsScope},
};

/// Resizes containers one at a time. Each is added to `applied`, so that the caller knows of it even if a later
/// one fails.
pub(super) async fn resize(
    snapshot: &PodSnapshot,
    changes: &[ContainerResize],
    applied: &mut Vec<AppliedResources>,
) -> Result<()> {
    let manager = &snapshot.context.container_manager;
    let desired = manager.pod_resources(&snapshot.pod);
    let current = actual_pod_resources(snapshot);
    check_container_memory(snapshot, changes).await?;
    check_pod_memory(snapshot, &current, &desired).await?;

    // The pod's cgroup limits are raised before and lowered after those of its containers, so that the pod never
    // has less than they do.
    let _cgroup_guard = manager.cgroup_lock.read().await;
    update_pod_cgroup(snapshot, increased_limits(&current, &desired)).await?;
    for change in changes {
        let Some(container) = snapshot.container(&change.name) else { continue };
        let resources = manager.container_resources(&snapshot.pod, &container.spec).await?;
        snapshot.context.runtime.update_container(&change.id, &resources).await?;
        applied.push(AppliedResources {
            id: change.id.clone(),
            resources: container.spec.resources.clone().unwrap_or_default(),
        });
    }
    update_pod_cgroup(snapshot, desired).await
}

/// Updates the pod's cgroup limits before a container restarts, because it may restart with different resources.
pub(super) async fn before_restart(snapshot: &PodSnapshot) {
    let _cgroup_guard = snapshot.context.container_manager.cgroup_lock.read().await;
    if let Err(error) = update_pod_cgroup(snapshot, actual_pod_resources(snapshot)).await {
        let pod = pod_ref(&snapshot.pod);
        tracing::warn!(%pod, %error, "failed to resize the pod's cgroup, restarting its container anyway");
    }
}

/// Returns the pod cgroup limits for the resources that the running containers actually have.
fn actual_pod_resources(snapshot: &PodSnapshot) -> Resources {
    let pod = snapshot.actuated_pod.as_ref().unwrap_or(&snapshot.pod);
    snapshot.context.container_manager.pod_resources(pod)
}

async fn update_pod_cgroup(snapshot: &PodSnapshot, resources: Resources) -> Result<()> {
    let Some(sandbox) = &snapshot.sandbox else { return Ok(()) };
    if resources == Resources::default() {
        return Ok(());
    }
    snapshot.context.runtime.update_sandbox(&sandbox.id, &resources).await
}

/// Returns the pod cgroup limits that a resize raises, without those that it lowers.
fn increased_limits(current: &Resources, desired: &Resources) -> Resources {
    let mut increased = Resources::default();
    if is_raised(current.cpu_quota, desired.cpu_quota) {
        increased.cpu_quota = desired.cpu_quota;
        increased.cpu_period = desired.cpu_period;
    }
    if is_raised(current.memory_limit, desired.memory_limit) {
        increased.memory_limit = desired.memory_limit;
        // A memory limit alone would turn swap off.
        increased.unified.clone_from(&desired.unified);
    }
    increased
}

fn is_raised(current: Option<i64>, desired: Option<i64>) -> bool {
    matches!((current, desired), (Some(current), Some(desired)) if current < desired)
}

/// Rejects a container memory limit below its current usage, which would trigger an OOM kill.
async fn check_container_memory(snapshot: &PodSnapshot, changes: &[ContainerResize]) -> Result<()> {
    let mut violations = Vec::new();
    for change in changes {
        if !change.lowers_memory_limit() {
            continue;
        }

        let limit = change.to.memory.limit;
        let used = memory_usage(snapshot, &change.id).await?;
        if reaches_limit(used, limit) {
            violations.push(format!(
                "attempting to set container {:?} memory limit ({limit}) below current usage ({used})",
                change.name
            ));
        }
    }

    if violations.is_empty() {
        return Ok(());
    }
    Err(Error::Failed(format!("cannot decrease memory limits: {}", aggregate(&violations))))
}

/// Rejects a pod-level memory limit below the total usage of all containers.
async fn check_pod_memory(snapshot: &PodSnapshot, current: &Resources, desired: &Resources) -> Result<()> {
    let Some(limit) = desired.memory_limit else { return Ok(()) };
    let has_pod_level_resources = snapshot.pod.spec.as_ref().is_some_and(|spec| spec.resources.is_some());
    let is_lowered = current.memory_limit.is_none_or(|current| limit < current);
    if !has_pod_level_resources || !is_lowered {
        return Ok(());
    }

    let mut used = 0_u64;
    for (_, id) in snapshot.running.iter() {
        used = used.saturating_add(memory_usage(snapshot, id).await?);
    }
    if reaches_limit(used, limit) {
        return Err(Error::Failed(format!(
            "cannot decrease memory limits: attempting to set pod memory limit ({limit}) below current usage ({used})"
        )));
    }
    Ok(())
}

/// Returns a container's working set in bytes.
async fn memory_usage(snapshot: &PodSnapshot, id: &ContainerId) -> Result<u64> {
    let filter = ContainerFilter::by_id(id.clone());
    let stats = snapshot.context.runtime.stats(&filter, StatsScope::CpuAndMemory).await?;
    Ok(stats.first().map_or(0, |stats| stats.memory_working_set))
}

fn reaches_limit(used: u64, limit: i64) -> bool {
    used >= u64::try_from(limit).unwrap_or_default()
}
