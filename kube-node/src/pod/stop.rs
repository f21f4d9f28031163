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

    let is_stopped = stop_sandbox(input, plan, deadline);
    if !is_stopped || state.operations.is_running(&PodOperationKey::Volumes) {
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
    let is_stopped = stop_sandbox(input, plan, deadline);
    if is_stopped && !input.state.volumes.is_released() {
        change_volumes(input, plan, PodAction::ReleaseVolumes);
    }
}

/// Stops the pod's containers, then its sandbox. Returns whether that is done.
fn stop_sandbox(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan, deadline: Timestamp) -> bool {
    stop_containers(input, plan, deadline);
    if !input.is_stopped() || input.state.operations.is_sandbox_busy() {
        return false;
    }

    let ready = input.observed.sandboxes().iter().find(|sandbox| sandbox.state == SandboxState::Ready);
    let Some(sandbox) = ready else { return true };
    plan.actions.push(PodAction::StopSandbox(sandbox.id.clone()));
    false
}

/// Stops the pod's containers. Sidecars stop last, in reverse order, but their preStop hooks run at the same time
/// as all others.
pub(crate) fn stop_containers(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan, deadline: Timestamp) {
    let observed = input.observed;

    // A sidecar is needed as long as any later container is running or about to run.
    let mut needs_sidecars = input.state.operations.is_starting_any();
    for container in input.containers.iter().rev() {
        for instance in observed.instances(container.name()).filter(|instance| is_alive(instance)) {
            if container.kind == ContainerKind::Sidecar && needs_sidecars {
                run_pre_stop_hook(input, plan, container, instance, deadline);
            } else {
                stop_container(
                    input,
                    plan,
                    instance,
                    ContainerStopRequest::for_termination(instance, deadline),
                );
            }
        }
        if container.kind.is_long_running() && observed.is_running(container.name()) {
            needs_sidecars = true;
        }
    }

    for instance in observed.containers() {
        if is_alive(instance) && !is_in_spec(input, instance) {
            stop_container(input, plan, instance, ContainerStopRequest::for_termination(instance, deadline));
        }
    }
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
    let operations = &input.state.operations;
    let stop_deadline = input.state.containers.stopping.get(&status.id).copied();
    let hook_deadline = input.state.containers.pre_stop_deadlines.get(&status.id).copied();

    if operations.is_running(&PodOperationKey::Remove(status.id.clone())) {
        return;
    }
    // A hook or a stop that is in flight is left alone, unless the request has an earlier deadline.
    let is_in_hook = operations.is_running(&PodOperationKey::PreStop(status.id.clone()));
    if is_in_hook && !shortens_deadline(input, &request, hook_deadline) {
        return;
    }
    let is_stopping = operations.is_running(&PodOperationKey::Stop(status.id.clone()));
    if is_stopping && !shortens_deadline(input, &request, stop_deadline) {
        return;
    }

    let is_first_stop = stop_deadline.is_none();
    let mut grace = time_left(input, request.deadline);
    if is_first_stop {
        grace = grace.max(MIN_GRACE_PERIOD);
    }

    plan.actions.push(PodAction::Stop {
        id: status.id.clone(),
        name: status.name.clone(),
        grace: Duration::try_from(grace).unwrap_or_default(),
        message: request.message,
        hooks: is_first_stop && hook_deadline.is_none(),
        replaced: request.replaced,
    });
}

/// Returns whether a request brings the `current` deadline forward by more than a second.
fn shortens_deadline(
    input: &PodSyncInput<'_>,
    request: &ContainerStopRequest,
    current: Option<Timestamp>,
) -> bool {
    let Some(current) = current else { return false };
    // Never shorten the deadline of a container that is within its minimum grace period.
    request.deadline + SignedDuration::from_secs(1) < current && input.now + MIN_GRACE_PERIOD < current
}

/// Removes the stopped containers and sandboxes of an evicted pod, without waiting for volumes or the API
/// server, which may be stuck on the same full disk.
pub(super) fn remove_evicted(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan) {
    if !input.is_evicted() || !input.is_shut_down() {
        return;
    }

    // Containers are removed first, because removing a sandbox can need free space.
    let containers = input.observed.containers();
    for instance in containers {
        plan.actions.push(PodAction::RemoveContainer(instance.id.clone()));
    }
    if containers.is_empty()
        && let Some(sandbox) = input.observed.sandbox()
    {
        plan.actions.push(PodAction::RemoveSandbox(sandbox.id.clone()));
    }
}

/// Removes the remaining containers and sandboxes of a deleted pod.
pub(super) fn remove_deleted_pod(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan) {
    if input.state.operations.is_sandbox_busy() || input.state.operations.has_container_operation() {
        return;
    }

    // Removing a sandbox removes its containers too, so only orphans need an action of their own.
    for instance in input.observed.containers() {
        let has_sandbox = input.observed.sandboxes().iter().any(|sandbox| sandbox.id == instance.sandbox);
        if !has_sandbox {
            plan.actions.push(PodAction::RemoveContainer(instance.id.clone()));
        }
    }

    if let Some(sandbox) = input.observed.sandbox() {
        plan.actions.push(PodAction::RemoveSandbox(sandbox.id.clone()));
    } else if plan.actions.is_empty() {
        plan.actions.push(PodAction::Forget);
    }
}
