//! Computes a pod's status.

mod containers;
mod details;
pub(crate) mod merge;
mod messages;
pub(crate) mod patch;
pub(super) mod reported;
mod totals;

use std::net::IpAddr;

use jiff::Timestamp;
use k8s_openapi::{
    api::core::v1::{
        ContainerState as ApiState, ContainerStateRunning, ContainerStateTerminated, ContainerStateWaiting,
        ContainerStatus as ApiContainerStatus, HostIP, Pod, PodIP, PodStatus, ResourceStatus,
    },
    apimachinery::pkg::apis::meta::v1::Time,
};

use self::containers::ContainerStatuses;
use super::{
    backoff, conditions,
    phase::{PodPhase, has_terminal_phase, is_terminal_phase, phase_to_report, stopped_phase, target_phase},
    plan::{DesiredPodState, PodSyncInput, is_in_crash_loop, should_restart, status_held_until},
    resize,
    resources::qos_class,
    restart_all,
    spec::{ContainerKind, PodContainer, full_name, host_network, pod_ref},
};
use crate::seam::{ContainerState, ContainerStatus};

/// The node information that every pod status needs.
#[derive(Debug, Clone)]
pub(crate) struct PodStatusContext {
    pub(crate) node_ips: Vec<IpAddr>,
    /// The runtime's name, which is the scheme of container IDs.
    pub(crate) runtime_name: String,
}

/// Converts a timestamp to an API time, truncated to whole seconds.
pub(crate) fn api_time(at: Timestamp) -> Time {
    Time(Timestamp::from_second(at.as_second()).unwrap_or(at))
}

/// Computes the pod's status. `stopped` means that all containers have been stopped permanently.
pub(crate) fn compute(
    input: &PodSyncInput<'_>,
    desired: DesiredPodState,
    stopped: bool,
    node: &PodStatusContext,
) -> PodStatus {
    let old = input.pod.status.clone().unwrap_or_default();
    let target =
        if stopped && desired != DesiredPodState::Run { stopped_phase(input) } else { target_phase(input) };
    let phase = phase_to_report(input, target);
    let is_deleted = input.pod.metadata.deletion_timestamp.is_some();
    let is_final = is_terminal_phase(phase) || (stopped && is_deleted);

    let containers = ContainerStatuses::compute(input, is_final, node);
    let is_rejected = is_rejected(input, phase, &old);
    let unless_rejected = |list: Vec<ApiContainerStatus>| (!is_rejected && !list.is_empty()).then_some(list);

    let ips = pod_ips(input, node);
    let ended = input.state.termination.as_ref().filter(|_| is_terminal_phase(phase));
    let old_conditions = old.conditions.as_deref().unwrap_or_default();
    let conditions = conditions::compute(input, phase, &containers.init, &containers.apps, old_conditions);
    let (resources, allocated_resources) = totals::compute(input);

    PodStatus {
        resources,
        allocated_resources,
        extended_resource_claim_status: old.extended_resource_claim_status,
        phase: Some(phase.as_str().to_owned()),
        reason: ended.map(|ending| ending.reason.as_str().to_owned()).or(old.reason),
        message: ended.map(|ending| ending.message.clone()).or(old.message),
        conditions: Some(conditions),
        init_container_statuses: unless_rejected(containers.init),
        container_statuses: unless_rejected(containers.apps),
        ephemeral_container_statuses: unless_rejected(containers.ephemeral),
        host_ip: node.node_ips.first().map(IpAddr::to_string),
        host_ips: Some(node.node_ips.iter().map(|ip| HostIP { ip: ip.to_string() }).collect()),
        pod_ip: ips.first().map(IpAddr::to_string).or(old.pod_ip),
        pod_ips: match ips.is_empty() {
            true => old.pod_ips,
            false => Some(ips.iter().map(|ip| PodIP { ip: ip.to_string() }).collect()),
        },
        start_time: old.start_time.or_else(|| Some(api_time(input.state.started_at.unwrap_or(input.now)))),
        qos_class: Some(qos_class(input.pod).as_str().to_owned()),
        observed_generation: input.pod.metadata.generation,
        resource_claim_statuses: old.resource_claim_statuses,
        ..PodStatus::default()
    }
}

/// A pod rejected at admission gets no container statuses, so that clients show the rejection reason.
fn is_rejected(input: &PodSyncInput<'_>, phase: PodPhase, old: &PodStatus) -> bool {
    let is_deleted = input.pod.metadata.deletion_timestamp.is_some();
    let untouched = phase == PodPhase::Failed && input.observed.containers().is_empty();
    let was_rejected = !is_deleted || input.state.termination.is_some() || has_terminal_phase(old);

    untouched && old.container_statuses.is_none() && was_rejected
}

fn pod_ips(input: &PodSyncInput<'_>, node: &PodStatusContext) -> Vec<IpAddr> {
    match input.observed.sandbox() {
        _ if host_network(input.pod) => node.node_ips.clone(),
        _ if conditions::awaits_volumes(input) => Vec::new(),
        Some(sandbox) if !sandbox.ips.is_empty() => sandbox.ips.clone(),
        _ => input.state.sandbox.ips.clone(),
    }
}

/// Returns the instance of a container that its status describes, and the exited one before it. A restart
/// shows only once the new instance has started, so that the restart count never rises while it is waiting.
fn reported_instances<'a>(
    input: &PodSyncInput<'a>,
    name: &'a str,
) -> (Option<&'a ContainerStatus>, Option<&'a ContainerStatus>) {
    let mut instances = input.observed.instances(name);
    let latest = instances.next();
    let mut exited = instances.filter(|c| c.state == ContainerState::Exited);
    let previous = exited.next();
    match previous.is_some() && latest.is_some_and(|c| input.is_pending(c)) {
        true => (previous, exited.next()),
        false => (latest, previous),
    }
}

/// Computes a container's status. `is_final` means that no container of the pod will start any more.
fn container_status(
    input: &PodSyncInput<'_>,
    container: &PodContainer,
    is_final: bool,
    node: &PodStatusContext,
) -> ApiContainerStatus {
    let name = container.name();
    if let Some(previous) = held_status(input, name).or_else(|| last_known_status(input, name)) {
        return previous;
    }

    let (latest, mut last) = reported_instances(input, name);
    let (mut state, is_waiting) = container_state(input, container, latest, node);
    if is_waiting {
        last = latest.filter(|c| c.state == ContainerState::Exited).or(last);
    }
    let id = latest.map(|c| container_id(node, c));
    let last =
        last.map(|c| terminated(node, c)).or_else(|| reported::last_state(input.pod, name, id.as_deref()));
    let is_ephemeral = container.kind == ContainerKind::Ephemeral;
    if is_final && !is_ephemeral && state.waiting.is_some() && could_have_started(input, container) {
        state = unknown_terminated_state();
    }

    let restarts = latest
        .map(|c| c.attempt)
        .or(input.state.containers.reported_restarts.get(name).copied())
        .unwrap_or(0);
    let running = latest.filter(|c| c.state == ContainerState::Running);
    let probed = running.filter(|_| !is_ephemeral);
    let health = probed.and_then(|c| input.state.probes.get(&c.id));
    let completed = container.kind == ContainerKind::Init
        && input
            .current_instance(name)
            .is_some_and(|c| c.state == ContainerState::Exited && c.exit_code == 0);
    let instance = latest.filter(|c| c.state != ContainerState::Created || !is_waiting);

    ApiContainerStatus {
        name: name.to_owned(),
        image: instance
            .map(|c| c.image.clone())
            .filter(|image| !image.is_empty())
            .or_else(|| container.spec.image.clone())
            .unwrap_or_default(),
        image_id: instance.map(|c| image_id(container, c)).unwrap_or_default(),
        container_id: instance.map(|c| container_id(node, c)),
        ready: completed || health.is_some_and(|h| h.started && h.ready),
        started: (!is_ephemeral).then(|| health.is_some_and(|h| h.started)),
        restart_count: i32::try_from(restarts).unwrap_or(i32::MAX),
        state: Some(state),
        last_state: Some(ApiState { terminated: last, ..Default::default() }),
        resources: instance.map(|c| resize::status_resources(input, container, c)),
        allocated_resources: instance.and_then(|_| container.spec.resources.as_ref()?.requests.clone()),
        allocated_resources_status: device_health(input, name),
        user: instance.and_then(|c| input.state.details.users.get(&c.id)?.as_ref()).map(details::user),
        volume_mounts: details::mounts(
            &container.spec,
            input.state.details.supports_recursive_read_only == Some(true),
        ),
        ..ApiContainerStatus::default()
    }
}

/// Finds the container status with this ID, given with or without its runtime's scheme, in the pod's status.
pub(crate) fn reported_container_status<'a>(pod: &'a Pod, id: &str) -> Option<&'a ApiContainerStatus> {
    let status = pod.status.as_ref()?;
    let mut all = status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
    all.find(|c| c.container_id.as_deref().is_some_and(|reported| reported.ends_with(id)))
}

fn device_health(input: &PodSyncInput<'_>, container: &str) -> Option<Vec<ResourceStatus>> {
    let found = input.state.details.device_health.iter().find(|(name, _)| name == container);
    found.filter(|_| !input.state.details.dropped_fields.device_health).map(|(_, devices)| devices.clone())
}

/// A set of the status fields that API servers before Kubernetes 1.36 drop.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct NewerStatusFields {
    /// The pod's `resources` and `allocatedResources`.
    pod_resources: bool,
    /// The containers' `allocatedResourcesStatus`.
    device_health: bool,
}

impl NewerStatusFields {
    pub(crate) fn of(status: &PodStatus) -> Self {
        let mut containers =
            status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
        Self {
            pod_resources: status.resources.is_some() || status.allocated_resources.is_some(),
            device_health: containers.any(|c| c.allocated_resources_status.is_some()),
        }
    }

    /// Adds the fields that were `sent` and are not `stored`.
    pub(crate) fn add_missing(&mut self, sent: Self, stored: Self) {
        self.pod_resources |= sent.pod_resources && !stored.pod_resources;
        self.device_health |= sent.device_health && !stored.device_health;
    }
}

/// Returns whether a container could have been started. As upstream, a container still blocked by an init
/// container stays `waiting` after the pod is deleted, and so does any init container but the first.
fn could_have_started(input: &PodSyncInput<'_>, container: &PodContainer) -> bool {
    let is_init = |c: &&PodContainer| matches!(c.kind, ContainerKind::Init | ContainerKind::Sidecar);
    let latest = |c: &PodContainer| input.observed.latest(c.name());
    let before = input.containers.iter().filter(is_init).take_while(|c| c.name() != container.name());
    let has_completed = |c: &PodContainer| {
        latest(c).is_some_and(|found| match c.kind {
            ContainerKind::Init if input.state.containers.stopping.contains_key(&found.id) => false,
            ContainerKind::Init => found.state == ContainerState::Exited && found.exit_code == 0,
            _ => found.started_at.is_some(),
        })
    };
    let has_apps = input.containers.iter().any(|c| c.kind == ContainerKind::App && latest(c).is_some());
    let is_next = before.last().is_none_or(|last| !is_init(&container) && has_completed(last));
    has_apps || latest(container).is_some() || is_next
}

/// Returns the last reported status of a stopped container, which is still shown while its replacement starts.
fn held_status(input: &PodSyncInput<'_>, name: &str) -> Option<ApiContainerStatus> {
    let is_terminating = input.pod.metadata.deletion_timestamp.is_some() || input.state.termination.is_some();
    if is_terminating || input.state.containers.start_failures.contains_key(name) {
        return None;
    }

    let ended = input.observed.instances(name).find(|c| status_held_until(input, c).is_some())?;
    let latest = input.observed.latest(name)?;
    let has_successor = latest.id != ended.id && !input.is_pending(latest);
    let status = input.pod.status.as_ref().filter(|_| !has_successor)?;

    let mut reported_status =
        status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
    let of_ended = |reported_status: &&ApiContainerStatus| {
        let id = reported_status.container_id.as_deref().unwrap_or_default();
        reported_status.state.as_ref().is_some_and(|state| state.running.is_some())
            && id.ends_with(&ended.id.0)
    };
    reported_status.find(of_ended).cloned()
}

/// Returns the last reported status of a terminated container that the runtime has lost, through a reboot or
/// garbage collection. A failure to start it again takes precedence.
fn last_known_status(input: &PodSyncInput<'_>, name: &str) -> Option<ApiContainerStatus> {
    let is_lost = input.observed.instances(name).all(|c| input.is_pending(c));
    let status = reported::by_name(input.pod, name).filter(|_| is_lost)?;
    let has_ended = status.state.as_ref().is_some_and(|state| state.terminated.is_some());
    (has_ended && !input.state.containers.start_failures.contains_key(name)).then(|| status.clone())
}

/// Returns a container's `imageID`: the runtime's image reference, or the spec's image if there is none.
fn image_id(container: &PodContainer, c: &ContainerStatus) -> String {
    let image = container.spec.image.as_deref().unwrap_or_default();
    match c.image_ref.is_empty() {
        true => image.to_owned(),
        false => c.image_ref.clone(),
    }
}

fn container_id(node: &PodStatusContext, c: &ContainerStatus) -> String {
    format!("{}://{}", node.runtime_name, c.id)
}

/// Returns a container's state, and whether it is waiting to be started or restarted.
fn container_state(
    input: &PodSyncInput<'_>,
    container: &PodContainer,
    latest: Option<&ContainerStatus>,
    node: &PodStatusContext,
) -> (ApiState, bool) {
    match latest {
        Some(c) if input.is_starting(c) => (waiting_to_start(input, container), true),
        Some(c) if c.state == ContainerState::Running => {
            let started_at = c.started_at.map(api_time);
            (ApiState { running: Some(ContainerStateRunning { started_at }), ..ApiState::default() }, false)
        }
        Some(c) if c.state == ContainerState::Exited => match waiting_to_restart(input, container, c) {
            Some(state) => (state, true),
            None => (ApiState { terminated: Some(terminated(node, c)), ..ApiState::default() }, false),
        },
        _ => (waiting_to_start(input, container), true),
    }
}

/// Returns the waiting state of an exited container that is due to restart, or `None` if nothing has delayed it.
fn waiting_to_restart(
    input: &PodSyncInput<'_>,
    container: &PodContainer,
    ended: &ContainerStatus,
) -> Option<ApiState> {
    let stopping = input.pod.metadata.deletion_timestamp.is_some() || input.state.termination.is_some();
    if stopping || input.state.is_stopping || !should_restart(input, container, ended) {
        return None;
    }

    if is_in_crash_loop(input, container, ended) {
        let delay =
            input.state.containers.crash_backoffs.get(&ended.name).map(|b| b.delay).unwrap_or_default();
        return Some(waiting("CrashLoopBackOff", Some(crash_backoff_message(input, &ended.name, delay))));
    }

    let problem =
        input.state.containers.start_failures.get(&ended.name).map(|problem| problem.reason_at(input.now));
    let restarting = input.is_superseded(ended).then_some(restart_all::RESTARTING_REASON);
    match problem.or(restarting.map(|(reason, message)| (reason, message.to_owned()))) {
        Some((reason, message)) => Some(waiting(reason, Some(message))),
        // The API server would refuse all later statuses, because it takes such a termination to be final.
        None if !container.restarts_after(ended.exit_code) => Some(waiting("ContainerCreating", None)),
        // The reason for the delay stays until the restart has an outcome.
        None => reported::waiting_state(reported_container_status(input.pod, &ended.id.0)?),
    }
}

pub(crate) fn crash_backoff_message(
    input: &PodSyncInput<'_>,
    name: &str,
    delay: jiff::SignedDuration,
) -> String {
    let pod = full_name(&pod_ref(input.pod));
    format!("back-off {} restarting failed container={name} pod={pod}", backoff::format_delay(delay))
}

fn waiting_to_start(input: &PodSyncInput<'_>, container: &PodContainer) -> ApiState {
    if let Some(problem) = input.state.containers.start_failures.get(container.name()) {
        let (reason, message) = problem.reason_at(input.now);
        return waiting(reason, Some(message));
    }
    // The reason of a failed attempt stays while the next one pulls the image.
    let before = reported::by_name(input.pod, container.name())
        .filter(|status| status.container_id.is_none() && input.observed.latest(container.name()).is_none());
    if let Some(state) = before.and_then(reported::waiting_state) {
        return state;
    }
    let has_init =
        input.containers.iter().any(|c| matches!(c.kind, ContainerKind::Init | ContainerKind::Sidecar));
    waiting(if has_init { "PodInitializing" } else { "ContainerCreating" }, None)
}

fn waiting(reason: &str, message: Option<String>) -> ApiState {
    let waiting = ContainerStateWaiting { reason: Some(reason.to_owned()), message };
    ApiState { waiting: Some(waiting), ..ApiState::default() }
}

fn terminated(node: &PodStatusContext, c: &ContainerStatus) -> ContainerStateTerminated {
    ContainerStateTerminated {
        container_id: Some(container_id(node, c)),
        exit_code: c.exit_code,
        reason: Some(c.reason.as_str().to_owned()).filter(|r| !r.is_empty()),
        message: Some(c.message.clone()).filter(|m| !m.is_empty()),
        started_at: c.started_at.map(api_time),
        finished_at: c.finished_at.map(api_time),
        signal: None,
    }
}

/// Returns the `ContainerStatusUnknown` state for a container of a terminated pod that never ran.
fn unknown_terminated_state() -> ApiState {
    let terminated = ContainerStateTerminated {
        exit_code: 137,
        reason: Some("ContainerStatusUnknown".to_owned()),
        message: Some("The container could not be located when the pod was terminated".to_owned()),
        ..ContainerStateTerminated::default()
    };
    ApiState { terminated: Some(terminated), ..ApiState::default() }
}

#[cfg(test)]
mod tests;
