//! Computes the container statuses in a pod's status.

use k8s_openapi::api::core::v1::{
    ContainerState as ApiState, ContainerStatus as ApiContainerStatus, ResourceStatus,
};

use super::{
    PodStatusContext,
    container_state::{self, container_id, terminated},
    details, messages, reported,
};
use crate::{
    pod::{
        observed::has_succeeded,
        plan::{PodSyncInput, status_held_until},
        resize,
        spec::{ContainerKind, PodContainer},
    },
    seam::{ContainerState, ContainerStatus},
};

/// The three lists of container statuses. Init containers are in the order of the spec, and the others are sorted
/// by name.
#[derive(Default)]
pub(super) struct ContainerStatuses {
    pub(super) init: Vec<ApiContainerStatus>,
    pub(super) apps: Vec<ApiContainerStatus>,
    pub(super) ephemeral: Vec<ApiContainerStatus>,
}

impl ContainerStatuses {
    /// Computes all statuses. `is_final` means that no container of the pod will start any more.
    pub(super) fn compute(input: &PodSyncInput<'_>, is_final: bool, node: &PodStatusContext) -> Self {
        let mut statuses = Self::default();

        for container in input.containers {
            let list = match container.kind {
                ContainerKind::Init | ContainerKind::Sidecar => &mut statuses.init,
                ContainerKind::App => &mut statuses.apps,
                ContainerKind::Ephemeral => &mut statuses.ephemeral,
            };
            let status = container_status(input, container, is_final, node);
            list.push(messages::truncated(status, input.containers.len()));
        }

        statuses.apps.sort_by(|a, b| a.name.cmp(&b.name));
        statuses.ephemeral.sort_by(|a, b| a.name.cmp(&b.name));
        statuses
    }
}

fn container_status(
    input: &PodSyncInput<'_>,
    container: &PodContainer,
    is_final: bool,
    node: &PodStatusContext,
) -> ApiContainerStatus {
    let name = container.name();
    if let Some(status) = held_status(input, name).or_else(|| last_known_status(input, name)) {
        return status.clone();
    }

    let (latest, previous) = reported_instances(input, name);
    let mut state = container_state::compute(input, container, latest, node);
    let is_waiting = state.waiting.is_some();
    let is_ephemeral = container.kind == ContainerKind::Ephemeral;
    if is_final && is_waiting && !is_ephemeral && could_have_started(input, container) {
        state = container_state::never_ran();
    }

    // While a container waits for its restart, its latest exit is its last state.
    let last_exit = match latest {
        Some(exited) if is_waiting && exited.state == ContainerState::Exited => Some(exited),
        _ => previous,
    };
    let last_termination = match last_exit {
        Some(exited) => Some(terminated(node, exited)),
        None => {
            let id = latest.map(|instance| container_id(node, instance));
            reported::last_state(input.pod, name, id.as_deref())
        }
    };

    let restarts = match latest {
        Some(instance) => instance.attempt,
        None => input.state.containers.reported_restarts.get(name).copied().unwrap_or(0),
    };
    let probes = match latest {
        Some(instance) if instance.state == ContainerState::Running && !is_ephemeral => {
            input.state.probes.get(&instance.id)
        }
        _ => None,
    };
    let has_completed =
        container.kind == ContainerKind::Init && input.current_instance(name).is_some_and(has_succeeded);
    let supports_recursive = input.state.details.supports_recursive_read_only == Some(true);

    let mut status = ApiContainerStatus {
        name: name.to_owned(),
        image: container.spec.image.clone().unwrap_or_default(),
        ready: has_completed || probes.is_some_and(|probes| probes.started && probes.ready),
        started: if is_ephemeral { None } else { Some(probes.is_some_and(|probes| probes.started)) },
        restart_count: i32::try_from(restarts).unwrap_or(i32::MAX),
        state: Some(state),
        last_state: Some(ApiState { terminated: last_termination, ..ApiState::default() }),
        allocated_resources_status: device_health(input, name),
        volume_mounts: details::mounts(&container.spec, supports_recursive),
        ..ApiContainerStatus::default()
    };
    if let Some(instance) = latest
        && instance.state != ContainerState::Created
    {
        add_instance_fields(&mut status, input, container, instance, node);
    }
    status
}

/// Sets the fields that a container has only once it has been started.
fn add_instance_fields(
    status: &mut ApiContainerStatus,
    input: &PodSyncInput<'_>,
    container: &PodContainer,
    instance: &ContainerStatus,
    node: &PodStatusContext,
) {
    // The spec's image stands in for the names that the runtime does not report.
    if !instance.image.is_empty() {
        status.image.clone_from(&instance.image);
    }
    status.image_id = if instance.image_ref.is_empty() {
        container.spec.image.clone().unwrap_or_default()
    } else {
        instance.image_ref.clone()
    };

    status.container_id = Some(container_id(node, instance));
    status.resources = Some(resize::status_resources(input, container, instance));
    if let Some(resources) = &container.spec.resources {
        status.allocated_resources.clone_from(&resources.requests);
    }
    if let Some(Some(user)) = input.state.details.users.get(&instance.id) {
        status.user = Some(details::user(user));
    }
}

/// Returns the instance of a container that its status describes, and the exited one before it.
fn reported_instances<'a>(
    input: &PodSyncInput<'a>,
    name: &'a str,
) -> (Option<&'a ContainerStatus>, Option<&'a ContainerStatus>) {
    let mut instances = input.observed.instances(name);
    let latest = instances.next();
    let mut exited = instances.filter(|instance| instance.state == ContainerState::Exited);
    let previous = exited.next();

    // A restart shows only once the new instance has started, so that the restart count never rises while the
    // container is waiting.
    if previous.is_some() && latest.is_some_and(|instance| input.is_pending(instance)) {
        return (previous, exited.next());
    }
    (latest, previous)
}

/// Returns the last reported status of a stopped container, which is still shown while its replacement starts.
fn held_status<'a>(input: &PodSyncInput<'a>, name: &str) -> Option<&'a ApiContainerStatus> {
    if input.is_terminating() || input.state.containers.start_failures.contains_key(name) {
        return None;
    }

    let stopped =
        input.observed.instances(name).find(|instance| status_held_until(input, instance).is_some())?;
    let latest = input.observed.latest(name)?;
    let has_replacement_started = latest.id != stopped.id && !input.is_pending(latest);
    if has_replacement_started {
        return None;
    }

    reported::regular_statuses(input.pod).find(|status| {
        let id = status.container_id.as_deref().unwrap_or_default();
        let is_running = status.state.as_ref().is_some_and(|state| state.running.is_some());
        is_running && id.ends_with(&stopped.id.0)
    })
}

/// Returns the last reported status of a terminated container that the runtime has lost, through a reboot or
/// garbage collection. A failure to start it again takes precedence.
fn last_known_status<'a>(input: &PodSyncInput<'a>, name: &str) -> Option<&'a ApiContainerStatus> {
    let is_lost = input.observed.instances(name).all(|instance| input.is_pending(instance));
    if !is_lost || input.state.containers.start_failures.contains_key(name) {
        return None;
    }

    reported::by_name(input.pod, name)
        .filter(|status| status.state.as_ref().is_some_and(|state| state.terminated.is_some()))
}

/// Returns whether a container could have been started. As upstream, a container still blocked by an init
/// container stays `waiting` after the pod is deleted, and so does any init container but the first.
fn could_have_started(input: &PodSyncInput<'_>, container: &PodContainer) -> bool {
    let has_apps =
        input.containers_of(ContainerKind::App).any(|app| input.observed.latest(app.name()).is_some());
    if has_apps || input.observed.latest(container.name()).is_some() {
        return true;
    }

    let init = input.containers.iter().filter(|other| other.kind.is_init());
    match init.take_while(|other| other.name() != container.name()).last() {
        Some(predecessor) => !container.kind.is_init() && unblocks_successor(input, predecessor),
        None => true,
    }
}

/// Returns whether a sidecar has started, or an init container has succeeded without being stopped.
fn unblocks_successor(input: &PodSyncInput<'_>, container: &PodContainer) -> bool {
    let Some(instance) = input.observed.latest(container.name()) else { return false };
    if container.kind == ContainerKind::Init {
        has_succeeded(instance) && !input.state.containers.stopping.contains_key(&instance.id)
    } else {
        instance.started_at.is_some()
    }
}

fn device_health(input: &PodSyncInput<'_>, container: &str) -> Option<Vec<ResourceStatus>> {
    let details = &input.state.details;
    if details.dropped_fields.device_health {
        return None;
    }

    let (_, devices) = details.device_health.iter().find(|(name, _)| name == container)?;
    Some(devices.clone())
}
