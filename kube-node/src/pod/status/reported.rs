//! Reads a pod's last reported status, which remembers containers that the runtime no longer has.

use k8s_openapi::api::core::v1::{
    ContainerState, ContainerStateTerminated, ContainerStatus, Pod, PodCondition, PodStatus,
};

use crate::seam::ContainerId;

/// Upstream's message for a running container that has disappeared.
const LOST_MESSAGE: &str =
    "The container could not be located when the pod was deleted.  The container used to be Running";
const SIGKILL_EXIT_CODE: i32 = 137;

pub(in crate::pod) fn conditions(pod: &Pod) -> &[PodCondition] {
    pod.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default()
}

/// Returns the statuses of a pod's app containers, init containers and sidecars.
pub(in crate::pod) fn regular_statuses(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    pod.status.iter().flat_map(regular_statuses_in)
}

/// Like [`regular_statuses`], for a status without its pod.
pub(super) fn regular_statuses_in(status: &PodStatus) -> impl Iterator<Item = &ContainerStatus> {
    let apps = status.container_statuses.as_deref().unwrap_or_default();
    let init = status.init_container_statuses.as_deref().unwrap_or_default();
    apps.iter().chain(init)
}

/// Finds the status of a container of any kind.
pub(in crate::pod) fn by_name<'a>(pod: &'a Pod, name: &str) -> Option<&'a ContainerStatus> {
    let status = pod.status.as_ref()?;
    let ephemeral = status.ephemeral_container_statuses.as_deref().unwrap_or_default();
    regular_statuses_in(status).chain(ephemeral).find(|container| container.name == name)
}

/// Finds the status of a container instance, unless it is ephemeral.
pub(in crate::pod) fn by_id<'a>(pod: &'a Pod, id: &ContainerId) -> Option<&'a ContainerStatus> {
    // The status has IDs of the form `<runtime>://<id>`.
    let suffix = format!("//{id}");
    regular_statuses(pod).find(|status| status.container_id.as_ref().is_some_and(|id| id.ends_with(&suffix)))
}

/// Returns a container's state if it is waiting.
pub(super) fn waiting_state(status: &ContainerStatus) -> Option<ContainerState> {
    status.state.clone().filter(|state| state.waiting.is_some())
}

/// Returns the `lastState` for the container instance `id`, if the instance before it is gone.
pub(super) fn last_state(pod: &Pod, name: &str, id: Option<&str>) -> Option<ContainerStateTerminated> {
    let status = by_name(pod, name)?;
    if status.container_id.as_deref() != id {
        return last_termination(status);
    }

    // While an instance waits for its restart, its own exit is reported as the last state.
    let last = status.last_state.as_ref()?.terminated.as_ref()?;
    if id.is_some() && last.container_id.as_deref() == id {
        return None;
    }
    Some(last.clone())
}

/// Returns how a container last ended, given that the instance in `status` is gone.
pub(in crate::pod) fn last_termination(status: &ContainerStatus) -> Option<ContainerStateTerminated> {
    match status.state.as_ref()? {
        ContainerState { terminated: Some(terminated), .. } => Some(terminated.clone()),
        ContainerState { running: Some(_), .. } => Some(unknown_termination(LOST_MESSAGE)),
        _ => status.last_state.as_ref()?.terminated.clone(),
    }
}

/// Returns the `ContainerStatusUnknown` termination, for a container whose exit nobody has seen.
pub(super) fn unknown_termination(message: &str) -> ContainerStateTerminated {
    ContainerStateTerminated {
        exit_code: SIGKILL_EXIT_CODE,
        reason: Some("ContainerStatusUnknown".to_owned()),
        message: Some(message.to_owned()),
        ..ContainerStateTerminated::default()
    }
}
