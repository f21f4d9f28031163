//! Decides which containers are restarted, and when.
//!
//! Restarting a running container takes two syncs: [`stop_for_restart`] stops it, and after its exit
//! [`should_restart`] lets it start like any other.

use jiff::{SignedDuration, Timestamp};

use super::{PodSyncInput, PodSyncPlan, grace_duration};
use crate::{
    pod::{
        backoff::Backoff,
        observed::is_alive,
        resize,
        spec::{ContainerKind, PodContainer, RestartPolicy},
        stop::{ContainerStopRequest, stop_container},
    },
    seam::{ContainerState, ContainerStatus},
};

/// How long the status keeps showing a stopped container as running while its replacement starts. The
/// upstream kubelet reports nothing while it restarts a container itself, so clients that change an image
/// expect the pod to stay ready.
const STATUS_HOLD_PERIOD: SignedDuration = SignedDuration::from_secs(1);

/// Stops containers that failed a probe, whose image changed, or whose resize requires a restart. Their exit
/// then triggers a new start.
pub(super) fn stop_for_restart(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan) {
    for container in input.containers {
        let Some(instance) = input.observed.latest(container.name()) else { continue };
        if !is_alive(instance) || input.state.operations.has_operation_on(instance) {
            continue;
        }

        if let Some(request) = stop_request(input, container, instance) {
            stop_container(input, plan, instance, request);
        }
    }
}

/// Returns why and by when a live container has to stop, or `None` if it may keep running.
fn stop_request(
    input: &PodSyncInput<'_>,
    container: &PodContainer,
    instance: &ContainerStatus,
) -> Option<ContainerStopRequest> {
    if has_spec_changed(input, container, instance) {
        return Some(ContainerStopRequest {
            deadline: input.grace_deadline(),
            message: format!("{} definition changed{}", container.title(), restart_suffix(container)),
            replaced: true,
        });
    }

    if let Some(failure) = input.state.probes.failure(&instance.id) {
        let deadline = match failure.grace {
            Some(probe_grace) => input.now + grace_duration(probe_grace),
            None => input.grace_deadline(),
        };
        let suffix = if container.policy == RestartPolicy::Never { "" } else { restart_suffix(container) };
        let message = format!("{} {}{suffix}", container.title(), failure.cause);
        return Some(ContainerStopRequest { deadline, message, replaced: false });
    }

    if instance.state == ContainerState::Unknown && container.kind != ContainerKind::Ephemeral {
        return Some(ContainerStopRequest {
            deadline: input.grace_deadline(),
            message: format!("Container {} has an unknown state and is restarted", container.name()),
            replaced: container.kind != ContainerKind::Init,
        });
    }

    if resize::requires_restart(input, container, instance) {
        return Some(ContainerStopRequest {
            deadline: input.grace_deadline(),
            message: format!("Container {} resize requires restart", container.name()),
            replaced: true,
        });
    }
    None
}

/// Returns the end of the `Killing` message for a container that is restarted. Upstream has none for sidecars.
fn restart_suffix(container: &PodContainer) -> &'static str {
    if container.kind == ContainerKind::App { ", will be restarted" } else { "" }
}

fn has_spec_changed(input: &PodSyncInput<'_>, container: &PodContainer, instance: &ContainerStatus) -> bool {
    // An init container runs only once, with its original image, so it is not restarted.
    container.kind.is_long_running()
        && input.observed.hash(&instance.id).is_some_and(|hash| *hash != container.hash())
}

/// Stops ephemeral containers when failed probes end the pod. One that shares its target's PID namespace would
/// otherwise be killed without a stop signal.
pub(super) fn stop_ephemeral_with_last_app(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan) {
    if !input.containers_of(ContainerKind::App).all(|app| is_ending(input, app)) {
        return;
    }

    for container in input.containers_of(ContainerKind::Ephemeral) {
        if let Some(instance) = input.observed.latest(container.name())
            && is_alive(instance)
        {
            let request = ContainerStopRequest::for_termination(instance, input.grace_deadline());
            stop_container(input, plan, instance, request);
        }
    }
}

/// Returns whether a container has exited or failed a probe, and will not be restarted.
fn is_ending(input: &PodSyncInput<'_>, container: &PodContainer) -> bool {
    let Some(instance) = input.observed.latest(container.name()) else { return false };
    if instance.state == ContainerState::Exited {
        return !should_restart(input, container, instance);
    }

    // The exit code is not known yet, so any restart rule might still match.
    container.policy == RestartPolicy::Never
        && container.spec.restart_policy_rules.as_ref().is_none_or(Vec::is_empty)
        && input.state.probes.failure(&instance.id).is_some()
        && !has_spec_changed(input, container, instance)
}

/// Returns whether an exited container should be restarted.
pub(in crate::pod) fn should_restart(
    input: &PodSyncInput<'_>,
    container: &PodContainer,
    exited: &ContainerStatus,
) -> bool {
    let history = &input.state.containers;
    if history.replaced.contains(&exited.id) {
        return true;
    }

    // A `Restart` rule does not apply to an init container that has succeeded.
    let is_complete =
        container.kind == ContainerKind::Init && exited.exit_code == 0 && !container.restarts_all_after(0);
    if !is_complete && container.restarts_after(exited.exit_code) {
        return true;
    }

    // A failed probe counts as a failure, whatever the exit code.
    if container.policy != RestartPolicy::Never && history.failed_probe.contains(&exited.id) {
        return true;
    }

    container.kind != ContainerKind::Ephemeral && input.is_superseded(exited)
}

/// Returns whether an exited container is due to restart, and waits only for its backoff.
pub(crate) fn is_in_crash_loop(
    input: &PodSyncInput<'_>,
    container: &PodContainer,
    exited: &ContainerStatus,
) -> bool {
    !input.state.operations.is_starting(container.name())
        && should_restart(input, container, exited)
        && crash_backoff_until(input, exited).is_some()
}

/// Returns the end of an exited container's crash loop backoff, if it is in backoff.
pub(super) fn crash_backoff_until(input: &PodSyncInput<'_>, exited: &ContainerStatus) -> Option<Timestamp> {
    let history = &input.state.containers;
    if history.replaced.contains(&exited.id) {
        return None;
    }

    let failed_at = exited.finished_at.unwrap_or(exited.created_at);
    let backoff = history.crash_backoffs.get(&exited.name);

    // As upstream, a failed probe restarts a container at once if the backoff has passed since the exit before.
    if history.failed_probe.contains(&exited.id) {
        let previous_exit = input.observed.previous(&exited.name).and_then(|previous| previous.finished_at);
        let has_passed =
            previous_exit.is_none_or(|exit| Backoff::retry_at(backoff, exit, failed_at).is_none());
        if has_passed {
            return None;
        }
    }

    Backoff::retry_at(backoff, failed_at, input.now)
}

/// Returns the time until which the pod status keeps showing a stopped container as running while its
/// replacement starts.
pub(in crate::pod) fn status_held_until(
    input: &PodSyncInput<'_>,
    instance: &ContainerStatus,
) -> Option<Timestamp> {
    if instance.state != ContainerState::Exited || !input.state.containers.replaced.contains(&instance.id) {
        return None;
    }

    let until = instance.finished_at.unwrap_or(instance.created_at) + STATUS_HOLD_PERIOD;
    (until > input.now).then_some(until)
}
