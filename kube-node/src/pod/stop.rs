//! Ending a pod: its containers in order, then its sandbox and its volumes.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};

use super::{
    observed::{Busy, Volumes, is_alive},
    plan::{Action, Input, Plan},
    spec::{Kind, PodContainer},
};
use crate::seam::{ContainerStatus, SandboxState};

/// What a container has at least between its stop signal and its end, when others have used up the pod's time; upstream's.
const LAST_MOMENT: SignedDuration = SignedDuration::from_secs(2);

/// Why a container is stopped, and until when it may go on.
#[derive(Debug, Clone)]
pub(super) struct Order {
    pub(super) deadline: Timestamp,
    pub(super) message: String,
    /// Whether another instance takes its place, whatever the restart policy.
    pub(super) replaced: bool,
}

impl Order {
    fn end(status: &ContainerStatus, deadline: Timestamp) -> Self {
        Self { deadline, message: format!("Stopping container {}", status.name), replaced: false }
    }
}

/// Stops everything; true when nothing is left to stop.
pub(super) fn stop(input: &Input<'_>, plan: &mut Plan, deadline: Timestamp) -> bool {
    let (observed, memory) = (input.observed, input.memory);
    if stop_containers(input, plan, deadline) || memory.any_container_op() || memory.sandbox_busy() {
        return false;
    }
    let ready = observed.sandboxes().iter().find(|s| s.state == SandboxState::Ready);
    if let Some(sandbox) = ready {
        plan.actions.push(Action::StopSandbox(sandbox.id.clone()));
        return false;
    }
    if memory.busy.contains(&Busy::Volumes) {
        return false;
    }
    if memory.volumes != Volumes::Unmounted {
        match memory.mount_retry.filter(|at| *at > input.now) {
            Some(at) => plan.wake_at(at),
            None => plan.actions.push(Action::Unmount),
        }
        return false;
    }
    true
}

/// Whether there are containers left. Sidecars go after everything that may need them, the last one first; their preStop hooks run with all others.
fn stop_containers(input: &Input<'_>, plan: &mut Plan, deadline: Timestamp) -> bool {
    let observed = input.observed;
    let mut alive = false;
    let mut needed = input.memory.busy.iter().any(|b| matches!(b, Busy::Start(_)));
    for container in input.containers.iter().rev() {
        for status in observed.instances(container.name()).filter(|c| is_alive(c)) {
            alive = true;
            match container.kind == Kind::Sidecar && needed {
                true => run_hook(input, plan, container, status, deadline),
                false => stop_one(input, plan, status, Order::end(status, deadline)),
            }
        }
        needed |=
            matches!(container.kind, Kind::App | Kind::Sidecar) && observed.is_running(container.name());
    }
    for stray in observed.containers().iter().filter(|c| is_alive(c) && !is_known(input, c)) {
        alive = true;
        stop_one(input, plan, stray, Order::end(stray, deadline));
    }
    alive
}

fn is_known(input: &Input<'_>, status: &ContainerStatus) -> bool {
    input.containers.iter().any(|c| c.name() == status.name)
}

fn left(input: &Input<'_>, deadline: Timestamp) -> SignedDuration {
    deadline.duration_since(input.now).max(SignedDuration::ZERO)
}

/// Runs the preStop hook of a container whose turn to stop has not come.
fn run_hook(
    input: &Input<'_>,
    plan: &mut Plan,
    container: &PodContainer,
    status: &ContainerStatus,
    deadline: Timestamp,
) {
    let memory = input.memory;
    let has_hook = container.spec.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.pre_stop.is_some());
    let is_told = memory.hooked.contains_key(&status.id) || memory.stopping.contains_key(&status.id);
    if has_hook && !is_told && !memory.touching(status) {
        plan.actions.push(Action::PreStop {
            id: status.id.clone(),
            name: status.name.clone(),
            grace: Duration::try_from(left(input, deadline)).unwrap_or_default(),
            message: format!("Stopping container {}", status.name),
        });
    }
}

/// Stops one container, or shortens the time that it has left.
pub(super) fn stop_one(input: &Input<'_>, plan: &mut Plan, status: &ContainerStatus, order: Order) {
    let memory = input.memory;
    let (told, hooked) = (memory.stopping.get(&status.id), memory.hooked.get(&status.id));
    // Nobody's last moment is shortened.
    let is_late = |told: &Timestamp| {
        order.deadline + SignedDuration::from_secs(1) < *told && input.now + LAST_MOMENT < *told
    };
    let goes_on =
        |busy: Busy, until: Option<&Timestamp>| memory.busy.contains(&busy) && !until.is_some_and(is_late);
    if memory.busy.contains(&Busy::Remove(status.id.clone()))
        || goes_on(Busy::PreStop(status.id.clone()), hooked)
        || goes_on(Busy::Stop(status.id.clone()), told)
    {
        return;
    }
    let left = left(input, order.deadline);
    let left = if told.is_none() { left.max(LAST_MOMENT) } else { left };
    plan.actions.push(Action::Stop {
        id: status.id.clone(),
        name: status.name.clone(),
        grace: Duration::try_from(left).unwrap_or_default(),
        message: order.message,
        hooks: told.is_none() && hooked.is_none(),
        replaced: order.replaced,
    });
}

/// Removes the stopped containers and sandboxes of an evicted pod. It waits neither for volumes nor for the API server, which may be stuck on
/// the same full disk. Containers go first, since removing a sandbox can need free space.
pub(super) fn remove_evicted(input: &Input<'_>, plan: &mut Plan) {
    let (containers, sandboxes) = (input.observed.containers(), input.observed.sandboxes());
    let is_running =
        containers.iter().any(is_alive) || sandboxes.iter().any(|s| s.state == SandboxState::Ready);
    if !input.is_evicted() || is_running || input.memory.sandbox_busy() || input.memory.any_container_op() {
        return;
    }
    plan.actions.extend(containers.iter().map(|c| Action::RemoveContainer(c.id.clone())));
    let sandbox = sandboxes.first().filter(|_| containers.is_empty());
    plan.actions.extend(sandbox.map(|s| Action::RemoveSandbox(s.id.clone())));
}

/// Removes what is left of a pod that does not exist any more.
pub(super) fn forget(input: &Input<'_>, plan: &mut Plan) {
    if input.memory.sandbox_busy() || input.memory.any_container_op() {
        return;
    }
    let orphans = input.observed.containers().iter();
    let homeless = orphans.filter(|c| !input.observed.sandboxes().iter().any(|s| s.id == c.sandbox));
    plan.actions.extend(homeless.map(|c| Action::RemoveContainer(c.id.clone())));
    if let Some(sandbox) = input.observed.sandbox() {
        plan.actions.push(Action::RemoveSandbox(sandbox.id.clone()));
    } else if plan.actions.is_empty() {
        plan.actions.push(Action::Forget);
    }
}
