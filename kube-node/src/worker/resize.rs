//! In-place resize of running containers.

use k8s_openapi::api::core::v1::ResourceRequirements;

use super::ops::Subject;
use crate::{
    Error, Result,
    pod::{resize::Change, resources::container_resources, spec::pod_ref},
    seam::{ContainerFilter, ContainerId, Resources},
};

/// Changes one container after the other, and the pod's own limits before those that grow and after those that shrink: a pod never has less than its
/// containers. What has been given is returned even when something failed.
pub(super) async fn resize(
    subject: &Subject,
    changes: &[Change],
) -> (Vec<(ContainerId, ResourceRequirements)>, Result<()>) {
    let mut given = Vec::new();
    let result = give(subject, changes, &mut given).await;
    (given, result)
}

async fn give(
    subject: &Subject,
    changes: &[Change],
    given: &mut Vec<(ContainerId, ResourceRequirements)>,
) -> Result<()> {
    let whole = subject.context.pod_resources(&subject.pod);
    let before = subject.context.pod_resources(subject.as_running.as_ref().unwrap_or(&subject.pod));
    check_memory(subject, changes).await?;
    check_pod_memory(subject, &before, &whole).await?;
    let _shared = subject.context.resizing.read().await;
    limit_pod(subject, growing(&before, &whole)).await?;
    let capacity = subject.context.capacity.memory_bytes;
    for Change { id, name, .. } in changes {
        let Some(container) = subject.container(name) else { continue };
        let mut resources = container_resources(&subject.pod, &container.spec, capacity);
        if subject.context.config.memory_throttling_factor.is_some() {
            resources.unified = subject.context.unified(&subject.pod, &container.spec).await?;
        }
        subject.context.runtime.update_container(id, &resources).await?;
        given.push((id.clone(), container.spec.resources.clone().unwrap_or_default()));
    }
    limit_pod(subject, whole).await
}

/// Fits the pod's own limits to a container that is started again, as it may be for other resources.
pub(super) async fn before_restart(subject: &Subject) {
    let _shared = subject.context.resizing.read().await;
    let whole = subject.context.pod_resources(subject.as_running.as_ref().unwrap_or(&subject.pod));
    if let Err(error) = limit_pod(subject, whole).await {
        tracing::warn!(pod = %pod_ref(&subject.pod), %error, "failed to resize the pod's cgroup");
    }
}

async fn limit_pod(subject: &Subject, resources: Resources) -> Result<()> {
    match &subject.sandbox {
        Some(sandbox) if resources != Resources::default() => {
            subject.context.runtime.update_sandbox(&sandbox.id, &resources).await
        }
        _ => Ok(()),
    }
}

/// Those of the pod's limits that grow.
fn growing(before: &Resources, whole: &Resources) -> Resources {
    let grows = |from: Option<i64>, to| from.is_some() && from < to;
    let (cpu, memory) =
        (grows(before.cpu_quota, whole.cpu_quota), grows(before.memory_limit, whole.memory_limit));
    Resources {
        cpu_quota: whole.cpu_quota.filter(|_| cpu),
        cpu_period: whole.cpu_period.filter(|_| cpu),
        memory_limit: whole.memory_limit.filter(|_| memory),
        ..Resources::default()
    }
}

/// Refuses a pod-level memory limit below what all containers use together.
async fn check_pod_memory(subject: &Subject, before: &Resources, whole: &Resources) -> Result<()> {
    let is_own = subject.pod.spec.as_ref().is_some_and(|spec| spec.resources.is_some());
    let shrinks = |limit: &i64| is_own && before.memory_limit.is_none_or(|before| *limit < before);
    let Some(limit) = whole.memory_limit.filter(shrinks) else { return Ok(()) };
    let mut used = 0_u64;
    for (_, id) in subject.running.iter() {
        used = used.saturating_add(memory_usage(subject, id).await?);
    }
    match used < u64::try_from(limit).unwrap_or_default() {
        true => Ok(()),
        false => Err(Error::Failed(format!(
            "cannot decrease memory limits: attempting to set pod memory limit ({limit}) below current usage ({used})"
        ))),
    }
}

async fn memory_usage(subject: &Subject, id: &ContainerId) -> Result<u64> {
    let stats = subject.context.runtime.cpu_and_memory(&ContainerFilter::by_id(id.clone())).await?;
    Ok(stats.first().map_or(0, |stats| stats.memory_working_set))
}

/// Refuses to take memory away that is in use: the kernel would kill for it.
async fn check_memory(subject: &Subject, changes: &[Change]) -> Result<()> {
    let mut errors = Vec::new();
    for change in changes.iter().filter(|change| change.takes_memory()) {
        let used = memory_usage(subject, &change.id).await?;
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
