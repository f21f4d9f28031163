//! Selects the container instance whose log is served, or returns upstream's error message for why there is none.

use k8s_openapi::api::core::v1::{ContainerState as ApiState, ContainerStatus as ApiStatus, Pod};

use super::find;
use super::route::ContainerPathParams;
use crate::{
    Error, Result,
    pod::{names, spec::containers},
    seam::{ContainerState, ContainerStatus},
};

/// Selects the instance that the pod's status refers to. `instances` is sorted newest first, and may include
/// those of an older pod with the same name.
pub(super) fn select_by_pod_status(
    instances: Vec<ContainerStatus>,
    target: &ContainerPathParams,
    pod: &Pod,
    previous: bool,
) -> Result<ContainerStatus> {
    if !containers(pod).iter().any(|container| container.name() == target.container) {
        return Err(find::container_not_found(target));
    }

    let status = status_of(pod, &target.container);
    let mut instances = instances
        .into_iter()
        .filter(|instance| instance.labels.get(names::POD_UID) == pod.metadata.uid.as_ref());
    if !previous {
        let started = instances.find(|instance| instance.state != ContainerState::Created);
        return started.ok_or_else(|| Error::Invalid(no_instance_message(target, status)));
    }

    let Some(last) = status.and_then(last_terminated_id) else { return Err(no_previous_error(target)) };
    let id = last.split_once("://").map_or(last, |(_runtime, id)| id);
    instances
        .find(|instance| instance.id.0 == id)
        .ok_or_else(|| Error::Invalid(format!("unable to retrieve container logs for {last}")))
}

/// Selects the instance from the runtime's state alone, when the kubelet's pods are not available.
pub(super) fn select_by_runtime_state(
    instances: Vec<ContainerStatus>,
    target: &ContainerPathParams,
    previous: bool,
) -> Result<ContainerStatus> {
    let mut instances = instances.into_iter();
    let Some(newest) = instances.next() else { return Err(find::container_not_found(target)) };
    if !previous {
        return Ok(newest);
    }

    match instances.next() {
        Some(older) => Ok(older),
        // While a container waits for its first restart, its only instance also serves the `previous` log.
        None if newest.state == ContainerState::Exited => Ok(newest),
        None => Err(no_previous_error(target)),
    }
}

/// Returns the ID of the instance in a container's `lastState`, as `RUNTIME://ID`.
fn last_terminated_id(status: &ApiStatus) -> Option<&str> {
    let terminated = status.last_state.as_ref()?.terminated.as_ref()?;
    terminated.container_id.as_deref().filter(|id| !id.is_empty())
}

fn no_previous_error(target: &ContainerPathParams) -> Error {
    Error::Invalid(format!(
        "previous terminated container {:?} in pod {:?} not found",
        target.container, target.pod
    ))
}

fn status_of<'a>(pod: &'a Pod, container: &str) -> Option<&'a ApiStatus> {
    let status = pod.status.as_ref()?;
    let lists =
        [&status.container_statuses, &status.init_container_statuses, &status.ephemeral_container_statuses];
    lists.into_iter().flatten().flatten().find(|status| status.name == container)
}

/// Returns the error message for a container that has no started instance.
fn no_instance_message(target: &ContainerPathParams, status: Option<&ApiStatus>) -> String {
    let subject = format!("container {:?} in pod {:?}", target.container, target.pod);
    let Some(status) = status else { return format!("{subject} is not available") };
    let reason = match status.state.as_ref() {
        Some(ApiState { terminated: Some(_), .. }) => return format!("{subject} is terminated"),
        Some(ApiState { waiting: Some(waiting), .. }) => waiting.reason.as_deref().unwrap_or_default(),
        _ => return format!("{subject} is waiting to start - no logs yet"),
    };
    let reason = match reason {
        "ErrImagePull" => "image can't be pulled",
        "ImagePullBackOff" => "trying and failing to pull image",
        other => other,
    };
    format!("{subject} is waiting to start: {reason}")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn instance(id: &str, uid: &str, state: ContainerState) -> ContainerStatus {
        let labels = [(names::POD_UID.to_owned(), uid.to_owned())].into();
        ContainerStatus { id: crate::seam::ContainerId(id.to_owned()), labels, state, ..Default::default() }
    }

    /// Checks which of `instances` (newest first) is selected for a container with the given status.
    fn check(instances: &[ContainerStatus], status: Value, previous: bool, expected: Result<&str, &str>) {
        let pod = serde_json::from_value(json!({
            "metadata": {"name": "p", "uid": "u"},
            "spec": {"containers": [{"name": "c"}]},
            "status": {"containerStatuses": status},
        }));
        let target =
            ContainerPathParams { namespace: "default".into(), pod: "p".into(), container: "c".into() };
        let chosen = select_by_pod_status(instances.to_vec(), &target, &pod.unwrap(), previous);
        let chosen = chosen.map(|instance| instance.id.0).map_err(|error| error.to_string());
        assert_eq!(chosen.as_deref().map_err(String::as_str), expected, "{instances:?}");
    }

    fn status(state: Value, last: Value) -> Value {
        json!([{"name": "c", "image": "i", "imageID": "", "ready": false, "restartCount": 0, "state": state, "lastState": last}])
    }

    #[test]
    fn logs_error_explains_why_container_has_not_started() {
        let waiting = |reason: &str| status(json!({"waiting": {"reason": reason}}), json!({}));
        let message = |rest: &str| format!("container \"c\" in pod \"p\" {rest}");
        for (status, expected) in [
            (waiting("ContainerCreating"), "is waiting to start: ContainerCreating"),
            (waiting("CreateContainerConfigError"), "is waiting to start: CreateContainerConfigError"),
            (waiting("ErrImagePull"), "is waiting to start: image can't be pulled"),
            (waiting("ImagePullBackOff"), "is waiting to start: trying and failing to pull image"),
            (status(json!({"terminated": {"exitCode": 137}}), json!({})), "is terminated"),
            (status(json!({}), json!({})), "is waiting to start - no logs yet"),
            (json!([]), "is not available"),
        ] {
            let instances = [
                instance("new", "u", ContainerState::Created),
                instance("old", "other", ContainerState::Exited),
            ];
            check(&instances, status.clone(), false, Err(&message(expected)));
            check(&[], status, false, Err(&message(expected)));
        }
    }

    #[test]
    fn previous_logs_come_from_last_terminated_container() {
        let terminated = |id: &str| json!({"terminated": {"exitCode": 1, "containerID": id}});
        let waiting = json!({"waiting": {"reason": "CrashLoopBackOff"}});
        let one = [instance("one", "u", ContainerState::Exited)];
        let two = instance("two", "u", ContainerState::Running);
        let both = [two, one[0].clone()];
        let none = Err("previous terminated container \"c\" in pod \"p\" not found");
        check(&one, status(terminated("x://one"), json!({})), true, none);
        check(&one, status(terminated("x://one"), json!({})), false, Ok("one"));
        check(&one, status(waiting.clone(), terminated("x://one")), true, Ok("one"));
        check(&one, status(waiting, terminated("x://one")), false, Ok("one"));
        check(&both, status(json!({"running": {}}), terminated("x://one")), true, Ok("one"));
        check(&both, status(json!({"running": {}}), terminated("x://one")), false, Ok("two"));
        let gone = Err("unable to retrieve container logs for x://zero");
        check(&both, status(json!({"running": {}}), terminated("x://zero")), true, gone);
    }
}
