//! Computes the `state` in a container's status: waiting, running or terminated.

use k8s_openapi::api::core::v1::{
    ContainerState as ApiState, ContainerStateRunning, ContainerStateTerminated, ContainerStateWaiting,
};

use super::{PodStatusContext, api_time, reported, reported_container_status};
use crate::{
    pod::{
        backoff::format_delay,
        plan::{PodSyncInput, is_in_crash_loop, should_restart},
        restart_all::{RESTARTING_MESSAGE, RESTARTING_REASON},
        spec::{PodContainer, full_name, pod_ref},
    },
    seam::{ContainerState, ContainerStatus},
};

/// Returns the state of a container whose status describes `instance`.
pub(super) fn compute(
    input: &PodSyncInput<'_>,
    container: &PodContainer,
    instance: Option<&ContainerStatus>,
    node: &PodStatusContext,
) -> ApiState {
    let Some(instance) = instance else { return waiting_to_start(input, container) };

    match instance.state {
        ContainerState::Running if !input.is_starting(instance) => {
            let running = ContainerStateRunning { started_at: instance.started_at.map(api_time) };
            ApiState { running: Some(running), ..ApiState::default() }
        }
        ContainerState::Exited => match waiting_to_restart(input, container, instance) {
            Some(state) => state,
            None => ApiState { terminated: Some(terminated(node, instance)), ..ApiState::default() },
        },
        _ => waiting_to_start(input, container),
    }
}

fn waiting_to_start(input: &PodSyncInput<'_>, container: &PodContainer) -> ApiState {
    let name = container.name();
    if let Some(failure) = input.state.containers.start_failures.get(name) {
        let (reason, message) = failure.reason_at(input.now);
        return waiting(reason, Some(message));
    }

    // The reason of a failed attempt stays while the next one pulls the image.
    if input.observed.latest(name).is_none()
        && let Some(status) = reported::by_name(input.pod, name)
        && status.container_id.is_none()
        && let Some(state) = reported::waiting_state(status)
    {
        return state;
    }

    let has_init = input.containers.iter().any(|container| container.kind.is_init());
    waiting(if has_init { "PodInitializing" } else { "ContainerCreating" }, None)
}

/// Returns the waiting state of an exited container that is due to restart, or `None` if nothing has delayed it.
fn waiting_to_restart(
    input: &PodSyncInput<'_>,
    container: &PodContainer,
    exited: &ContainerStatus,
) -> Option<ApiState> {
    if input.is_terminating() || input.state.is_stopping || !should_restart(input, container, exited) {
        return None;
    }

    if is_in_crash_loop(input, container, exited) {
        return Some(waiting("CrashLoopBackOff", Some(crash_backoff_message(input, &exited.name))));
    }
    if let Some(failure) = input.state.containers.start_failures.get(&exited.name) {
        let (reason, message) = failure.reason_at(input.now);
        return Some(waiting(reason, Some(message)));
    }
    if input.is_superseded(exited) {
        return Some(waiting(RESTARTING_REASON, Some(RESTARTING_MESSAGE.to_owned())));
    }

    // The API server takes a termination that the restart policy does not cover to be final, and would refuse
    // all later statuses.
    if !container.restarts_after(exited.exit_code) {
        return Some(waiting("ContainerCreating", None));
    }

    // The reason for the delay stays until the restart has an outcome.
    reported_container_status(input.pod, &exited.id.0).and_then(reported::waiting_state)
}

fn crash_backoff_message(input: &PodSyncInput<'_>, name: &str) -> String {
    let delay = input.state.containers.crash_backoffs.get(name).map_or_default(|backoff| backoff.delay);
    let pod = full_name(&pod_ref(input.pod));
    format!("back-off {} restarting failed container={name} pod={pod}", format_delay(delay))
}

fn waiting(reason: &str, message: Option<String>) -> ApiState {
    let waiting = ContainerStateWaiting { reason: Some(reason.to_owned()), message };
    ApiState { waiting: Some(waiting), ..ApiState::default() }
}

pub(super) fn terminated(node: &PodStatusContext, exited: &ContainerStatus) -> ContainerStateTerminated {
    ContainerStateTerminated {
        container_id: Some(container_id(node, exited)),
        exit_code: exited.exit_code,
        reason: non_empty(exited.reason.as_str()),
        message: non_empty(&exited.message),
        started_at: exited.started_at.map(api_time),
        finished_at: exited.finished_at.map(api_time),
        signal: None,
    }
}

/// Returns the `ContainerStatusUnknown` state for a container of a terminated pod that never ran.
pub(super) fn never_ran() -> ApiState {
    let message = "The container could not be located when the pod was terminated";
    ApiState { terminated: Some(reported::unknown_termination(message)), ..ApiState::default() }
}

/// Returns a container's ID as the API has it: `<runtime>://<id>`.
pub(super) fn container_id(node: &PodStatusContext, instance: &ContainerStatus) -> String {
    format!("{}://{}", node.runtime_name, instance.id)
}

fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}
