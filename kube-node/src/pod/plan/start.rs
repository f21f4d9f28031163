//! Decides which containers of a pod with a ready sandbox start next.

use super::{
    PodAction, PodSyncInput, PodSyncPlan,
    restart::{crash_backoff_until, should_restart},
};
use crate::{
    pod::{
        observed::has_succeeded,
        spec::{ContainerKind, PodContainer, RestartPolicy, pod_restart_policy},
    },
    seam::{ContainerState, ContainerStatus, SandboxId},
};

/// Starts init containers and sidecars one at a time. Returns whether the app containers may start.
pub(super) fn init_containers(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan, sandbox: &SandboxId) -> bool {
    let last_created = input.containers.iter().rposition(|container| {
        container.kind != ContainerKind::Ephemeral && instance_in(input, container, sandbox).is_some()
    });

    let init = input.containers.iter().take_while(|container| container.kind.is_init());
    for (index, container) in init.enumerate() {
        // Once a later container exists, an init container is done, and a sidecar that exits no longer holds up
        // the others.
        let has_successor = last_created.is_some_and(|last| index < last);
        if container.kind == ContainerKind::Init && has_successor {
            continue;
        }

        let is_done = match instance_in(input, container, sandbox) {
            Some(init) if container.kind == ContainerKind::Init => has_succeeded(init),
            Some(sidecar) => {
                sidecar.state == ContainerState::Running && input.state.probes.is_started(&sidecar.id)
            }
            None => false,
        };
        if is_done {
            continue;
        }

        start_container(input, plan, container, sandbox);
        if !has_successor {
            return false;
        }
    }
    true
}

/// Starts app containers in order. A container that is starting blocks the later ones, while one that cannot
/// start does not.
pub(super) fn app_containers(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan, sandbox: &SandboxId) {
    for container in input.containers_of(ContainerKind::App) {
        start_container(input, plan, container, sandbox);

        let is_planned =
            matches!(plan.actions.last(), Some(PodAction::Start { name, .. }) if name == container.name());
        if is_planned || input.state.operations.is_starting(container.name()) {
            return;
        }
    }
}

/// Starts the ephemeral containers that have not run yet. They are never restarted.
pub(super) fn ephemeral_containers(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan, sandbox: &SandboxId) {
    for container in input.containers_of(ContainerKind::Ephemeral) {
        if input.observed.latest(container.name()).is_none() {
            start_container(input, plan, container, sandbox);
        }
    }
}

/// Returns a container's current instance if it belongs to `sandbox`.
fn instance_in<'a>(
    input: &PodSyncInput<'a>,
    container: &PodContainer,
    sandbox: &SandboxId,
) -> Option<&'a ContainerStatus> {
    input.current_instance(container.name()).filter(|instance| instance.sandbox == *sandbox)
}

/// Starts a container if it should run, is not running and is not in backoff.
fn start_container(
    input: &PodSyncInput<'_>,
    plan: &mut PodSyncPlan,
    container: &PodContainer,
    sandbox: &SandboxId,
) {
    let name = container.name();
    let state = input.state;
    if state.operations.is_starting(name) || input.observed.is_running(name) {
        return;
    }
    if input.observed.instances(name).any(|instance| state.operations.has_operation_on(instance)) {
        return;
    }

    let latest = input.observed.latest(name);
    if let Some(exited) = latest
        && exited.state == ContainerState::Exited
    {
        if !may_run_again(input, container, exited, sandbox) {
            return;
        }
        if let Some(until) = crash_backoff_until(input, exited) {
            plan.wake_at(until);
            return;
        }
    }

    if let Some(failure) = state.containers.start_failures.get(name)
        && failure.retry_at > input.now
    {
        // The status changes to `ImagePullBackOff` before the retry is due, which takes a sync of its own.
        if let Some(backoff) = &failure.pull_backoff
            && backoff.from > input.now
        {
            plan.wake_at(backoff.from);
        }
        plan.wake_at(failure.retry_at);
        return;
    }

    // Remove a container that a previous kubelet created but did not start before it exited.
    if let Some(created) = latest
        && created.state == ContainerState::Created
    {
        plan.actions.push(PodAction::RemoveContainer(created.id.clone()));
        return;
    }

    let attempt = state.containers.next_attempt(input.observed, name);
    plan.actions.push(PodAction::Start { name: name.to_owned(), attempt });
}

/// Returns whether an exited container gets a new instance in `sandbox` once its backoff has passed.
fn may_run_again(
    input: &PodSyncInput<'_>,
    container: &PodContainer,
    exited: &ContainerStatus,
    sandbox: &SandboxId,
) -> bool {
    if container.kind == ContainerKind::App {
        // An exit that triggers `RestartAllContainers` does not restart the container on its own.
        let awaits_restart_all =
            container.restarts_all_after(exited.exit_code) && !input.is_superseded(exited);
        return !awaits_restart_all && should_restart(input, container, exited);
    }

    // A new sandbox has to be initialized again, even by init containers that have succeeded.
    let has_new_sandbox = exited.sandbox != *sandbox;
    let initializes_again = has_new_sandbox && pod_restart_policy(input.pod) != RestartPolicy::Never;
    initializes_again || should_restart(input, container, exited)
}
