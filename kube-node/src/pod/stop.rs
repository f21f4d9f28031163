//! Plans a pod's termination: its containers in order, then its sandbox and its volumes.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};

use super::{
    observed::is_alive,
    plan::{PodAction, PodSyncInput, PodSyncPlan, change_volumes},
    spec::{ContainerKind, PodContainer},
    worker_state::PodOperationKey,
};
use crate::seam::{ContainerStatus, SandboxState};

/// The minimum time between a container's stop signal and its kill, even if the pod's grace period is used
/// up. Matches upstream.
const MIN_GRACE_PERIOD: SignedDuration = SignedDuration::from_secs(2);

/// The reason and deadline for stopping a container.
#[derive(Debug, Clone)]
pub(super) struct ContainerStopRequest {
    pub(super) deadline: Timestamp,
    pub(super) message: String,
    /// Whether a new instance replaces the container, regardless of the restart policy.
    pub(super) replaced: bool,
}

impl ContainerStopRequest {
    pub(super) fn for_termination(status: &ContainerStatus, deadline: Timestamp) -> Self {
        Self { deadline, message: format!("Stopping container {}", status.name), replaced: false }
    }
}

/// Stops the pod's containers and sandbox, then unmounts its volumes. Returns whether all of that is done.
pub(super) fn stop_pod(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan, deadline: Timestamp) -> bool {
    let state = input.state;
    // The node's shutdown does not wait longer for a pod that was terminating anyway.
    let deadline = state.suspension.map_or(deadline, |suspension| suspension.deadline.min(deadline));
    if !stop_sandbox(input, plan, deadline) || state.operations.is_running(&PodOperationKey::Volumes) {
        return false;
    }
    if !state.volumes.is_unmounted() {
        change_volumes(input, plan, PodAction::Unmount);
        return false;
    }
    true
}

/// Like [`stop_pod`], but keeps the volumes whose data would be lost, such as an `emptyDir`.
pub(super) fn suspend_pod(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan, deadline: Timestamp) {
    if stop_sandbox(input, plan, deadline) && !input.state.volumes.is_released() {
        change_volumes(input, plan, PodAction::ReleaseVolumes);
    }
}

/// Stops the pod's containers, then its sandbox. Returns whether that is done.
fn stop_sandbox(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan, deadline: Timestamp) -> bool {
    let operations = &input.state.operations;
    if stop_containers(input, plan, deadline)
        || operations.has_container_operation()
        || operations.is_sandbox_busy()
    {
        return false;
    }

    let ready = input.observed.sandboxes().iter().find(|s| s.state == SandboxState::Ready);
    let Some(sandbox) = ready else { return true };
    plan.actions.push(PodAction::StopSandbox(sandbox.id.clone()));
    false
}

/// Stops the pod's containers, and returns whether any are still running. Sidecars stop last, in reverse
/// order, but their preStop hooks run at the same time as all others.
pub(crate) fn stop_containers(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan, deadline: Timestamp) -> bool {
    let observed = input.observed;
    let mut alive = false;
    let mut needed = input.state.operations.is_starting_any();
    for container in input.containers.iter().rev() {
        for status in observed.instances(container.name()).filter(|c| is_alive(c)) {
            alive = true;
            match container.kind == ContainerKind::Sidecar && needed {
                true => run_pre_stop_hook(input, plan, container, status, deadline),
                false => stop_container(
                    input,
                    plan,
                    status,
                    ContainerStopRequest::for_termination(status, deadline),
                ),
            }
        }
        needed |= matches!(container.kind, ContainerKind::App | ContainerKind::Sidecar)
            && observed.is_running(container.name());
    }
    for unknown in observed.containers().iter().filter(|c| is_alive(c) && !is_in_spec(input, c)) {
        alive = true;
        stop_container(input, plan, unknown, ContainerStopRequest::for_termination(unknown, deadline));
    }
    alive
}

fn is_in_spec(input: &PodSyncInput<'_>, status: &ContainerStatus) -> bool {
    input.containers.iter().any(|c| c.name() == status.name)
}

fn time_left(input: &PodSyncInput<'_>, deadline: Timestamp) -> SignedDuration {
    deadline.duration_since(input.now).max(SignedDuration::ZERO)
}

/// Runs the preStop hook of a sidecar that cannot be stopped yet.
fn run_pre_stop_hook(
    input: &PodSyncInput<'_>,
    plan: &mut PodSyncPlan,
    container: &PodContainer,
    status: &ContainerStatus,
    deadline: Timestamp,
) {
    let state = input.state;
    let has_hook = container.spec.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.pre_stop.is_some());
    let is_requested = state.containers.pre_stop_deadlines.contains_key(&status.id)
        || state.containers.stopping.contains_key(&status.id);
    if has_hook && !is_requested && !state.operations.has_operation_on(status) {
        plan.actions.push(PodAction::PreStop {
            id: status.id.clone(),
            name: status.name.clone(),
            grace: Duration::try_from(time_left(input, deadline)).unwrap_or_default(),
            message: format!("Stopping container {}", status.name),
        });
    }
}

/// Stops one container, or shortens its remaining grace period.
pub(super) fn stop_container(
    input: &PodSyncInput<'_>,
    plan: &mut PodSyncPlan,
    status: &ContainerStatus,
    request: ContainerStopRequest,
) {
    let state = input.state;
    let stop_deadline = state.containers.stopping.get(&status.id);
    let hook_deadline = state.containers.pre_stop_deadlines.get(&status.id);
    // Never shorten the deadline of a container that is within its minimum grace period.
    let can_shorten = |stop_deadline: &Timestamp| {
        request.deadline + SignedDuration::from_secs(1) < *stop_deadline
            && input.now + MIN_GRACE_PERIOD < *stop_deadline
    };
    let keeps_running = |busy: PodOperationKey, until: Option<&Timestamp>| {
        state.operations.is_running(&busy) && !until.is_some_and(can_shorten)
    };
    if state.operations.is_running(&PodOperationKey::Remove(status.id.clone()))
        || keeps_running(PodOperationKey::PreStop(status.id.clone()), hook_deadline)
        || keeps_running(PodOperationKey::Stop(status.id.clone()), stop_deadline)
    {
        return;
    }
    let remaining = time_left(input, request.deadline);
    let remaining = if stop_deadline.is_none() { remaining.max(MIN_GRACE_PERIOD) } else { remaining };
    plan.actions.push(PodAction::Stop {
        id: status.id.clone(),
        name: status.name.clone(),
        grace: Duration::try_from(remaining).unwrap_or_default(),
        message: request.message,
        hooks: stop_deadline.is_none() && hook_deadline.is_none(),
        replaced: request.replaced,
    });
}

/// Removes the stopped containers and sandboxes of an evicted pod, without waiting for volumes or the API
/// server, which may be stuck on the same full disk. Containers are removed first, because removing a sandbox
/// can need free space.
pub(super) fn remove_evicted(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan) {
    let containers = input.observed.containers();
    let sandboxes = input.observed.sandboxes();
    let is_running =
        containers.iter().any(is_alive) || sandboxes.iter().any(|s| s.state == SandboxState::Ready);
    if !input.is_evicted()
        || is_running
        || input.state.operations.is_sandbox_busy()
        || input.state.operations.has_container_operation()
    {
        return;
    }
    plan.actions.extend(containers.iter().map(|c| PodAction::RemoveContainer(c.id.clone())));
    let sandbox = sandboxes.first().filter(|_| containers.is_empty());
    plan.actions.extend(sandbox.map(|s| PodAction::RemoveSandbox(s.id.clone())));
}

/// Removes the remaining containers and sandboxes of a deleted pod.
pub(super) fn remove_deleted_pod(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan) {
    if input.state.operations.is_sandbox_busy() || input.state.operations.has_container_operation() {
        return;
    }
    let orphans = input.observed.containers().iter();
    let without_sandbox = orphans.filter(|c| !input.observed.sandboxes().iter().any(|s| s.id == c.sandbox));
    plan.actions.extend(without_sandbox.map(|c| PodAction::RemoveContainer(c.id.clone())));
    if let Some(sandbox) = input.observed.sandbox() {
        plan.actions.push(PodAction::RemoveSandbox(sandbox.id.clone()));
    } else if plan.actions.is_empty() {
        plan.actions.push(PodAction::Forget);
    }
}
