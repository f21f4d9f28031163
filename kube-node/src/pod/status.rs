//! Computes a pod's status.

mod details;

use std::net::IpAddr;

use jiff::Timestamp;
use k8s_openapi::{
    api::core::v1::{
        ContainerState as ApiState, ContainerStateRunning, ContainerStateTerminated, ContainerStateWaiting,
        ContainerStatus as ApiContainerStatus, HostIP, Pod, PodIP, PodStatus, ResourceStatus,
    },
    apimachinery::pkg::apis::meta::v1::Time,
};

use super::{
    backoff, conditions,
    phase::{Phase, is_final, phase, says_over, shown, stopped_phase},
    plan::{Input, Wish, crash_wait, kept_until, restarts},
    resize,
    resources::qos_class,
    restart_all,
    spec::{Kind, PodContainer, full_name, host_network, pod_ref},
};
use crate::seam::{ContainerState, ContainerStatus};

/// What the node knows that every status needs.
#[derive(Debug, Clone)]
pub(crate) struct NodeFacts {
    pub(crate) node_ips: Vec<IpAddr>,
    /// Name of the runtime, the scheme of container ids.
    pub(crate) runtime: String,
}

/// Whole seconds, as the API has them.
pub(crate) fn time(at: Timestamp) -> Time {
    Time(Timestamp::from_second(at.as_second()).unwrap_or(at))
}

/// The pod's status. `stopped` means that every container has been stopped for good.
pub(crate) fn compute(input: &Input<'_>, wish: Wish, stopped: bool, facts: &NodeFacts) -> PodStatus {
    let old = input.pod.status.clone().unwrap_or_default();
    let aim = if stopped && wish != Wish::Run { stopped_phase(input) } else { phase(input) };
    let phase = shown(input, aim);
    let of = |kinds: &[Kind]| -> Vec<ApiContainerStatus> {
        let chosen = input.containers.iter().filter(|c| kinds.contains(&c.kind));
        chosen.map(|c| container_status(input, c, stopped, facts)).collect()
    };
    // A pod that the node did not take has none, so that clients show why.
    let untouched = phase == Phase::Failed && input.observed.containers().is_empty();
    let is_deleted = input.pod.metadata.deletion_timestamp.is_some();
    let was_refused = !is_deleted || input.memory.ended.is_some() || says_over(&old);
    let rejected = untouched && old.container_statuses.is_none() && was_refused;
    let shown = |list: Vec<ApiContainerStatus>| (!rejected && !list.is_empty()).then_some(list);
    let init = of(&[Kind::Init, Kind::Sidecar]);
    let apps = of(&[Kind::App]);
    let ips = pod_ips(input, facts);
    let ended = input.memory.ended.as_ref().filter(|_| is_final(phase));
    let conditions =
        conditions::compute(input, phase, &init, &apps, old.conditions.as_deref().unwrap_or_default());
    let (resources, allocated_resources) = resize::shown_whole(input).unzip();
    PodStatus {
        resources,
        allocated_resources: allocated_resources.flatten(),
        extended_resource_claim_status: old.extended_resource_claim_status,
        phase: Some(phase.as_str().to_owned()),
        reason: ended.map(|ending| ending.reason.to_owned()).or(old.reason),
        message: ended.map(|ending| ending.message.clone()).or(old.message),
        conditions: Some(conditions),
        init_container_statuses: shown(init),
        container_statuses: shown(apps),
        ephemeral_container_statuses: shown(of(&[Kind::Ephemeral])),
        host_ip: facts.node_ips.first().map(IpAddr::to_string),
        host_ips: Some(facts.node_ips.iter().map(|ip| HostIP { ip: ip.to_string() }).collect()),
        pod_ip: ips.first().map(IpAddr::to_string).or(old.pod_ip),
        pod_ips: match ips.is_empty() {
            true => old.pod_ips,
            false => Some(ips.iter().map(|ip| PodIP { ip: ip.to_string() }).collect()),
        },
        start_time: old.start_time.or_else(|| Some(time(input.memory.since.unwrap_or(input.now)))),
        qos_class: Some(qos_class(input.pod).as_str().to_owned()),
        observed_generation: input.pod.metadata.generation,
        resource_claim_statuses: old.resource_claim_statuses,
        ..PodStatus::default()
    }
}

fn pod_ips(input: &Input<'_>, facts: &NodeFacts) -> Vec<IpAddr> {
    match input.observed.sandbox() {
        Some(_) if host_network(input.pod) => facts.node_ips.clone(),
        Some(sandbox) if !sandbox.ips.is_empty() => sandbox.ips.clone(),
        _ => input.memory.addresses.clone(),
    }
}

fn container_status(
    input: &Input<'_>,
    container: &PodContainer,
    stopped: bool,
    facts: &NodeFacts,
) -> ApiContainerStatus {
    let name = container.name();
    let latest = input.observed.latest(name);
    if let Some(kept) = kept(input, name).or_else(|| forgotten(input, name)) {
        return kept;
    }
    let (mut state, waits) = state_of(input, container, latest, facts);
    let mut last = input.observed.previous(name);
    if waits {
        last = latest.filter(|c| c.state == ContainerState::Exited).or(last);
    }
    let last =
        last.map(|c| terminated(facts, c)).or_else(|| reported_last(input, &container_id(facts, latest?)));
    let is_gone = stopped && input.pod.metadata.deletion_timestamp.is_some();
    if is_gone && state.waiting.is_some() && had_turn(input, container) {
        state = lost_state();
    }
    let restarts = latest.map(|c| c.attempt).or(input.memory.restarts.get(name).copied()).unwrap_or(0);
    let running = latest.filter(|c| c.state == ContainerState::Running);
    let health = running.and_then(|c| input.memory.health.get(&c.id));
    let completed = container.kind == Kind::Init
        && input.current(name).is_some_and(|c| c.state == ContainerState::Exited && c.exit_code == 0);
    let shown = latest.filter(|c| c.state != ContainerState::Created || !waits);
    ApiContainerStatus {
        name: name.to_owned(),
        image: shown
            .map(|c| c.image.clone())
            .filter(|image| !image.is_empty())
            .or_else(|| container.spec.image.clone())
            .unwrap_or_default(),
        image_id: shown.map(|c| image_id(container, c)).unwrap_or_default(),
        container_id: shown.map(|c| container_id(facts, c)),
        ready: completed || health.is_some_and(|h| h.started && h.ready),
        started: (container.kind != Kind::Ephemeral).then(|| health.is_some_and(|h| h.started)),
        restart_count: i32::try_from(restarts).unwrap_or(i32::MAX),
        state: Some(state),
        last_state: Some(ApiState { terminated: last, ..Default::default() }),
        resources: shown.map(|c| resize::shown(input, container, c)),
        allocated_resources: shown.and_then(|_| container.spec.resources.as_ref()?.requests.clone()),
        allocated_resources_status: devices(input, name),
        user: shown.and_then(|c| input.memory.users.get(&c.id)?.as_ref()).map(details::user),
        volume_mounts: details::mounts(&container.spec, input.memory.is_recursive == Some(true)),
        ..ApiContainerStatus::default()
    }
}

/// The reported end of the instance before the one with this ID, which may have been garbage collected since.
fn reported_last(input: &Input<'_>, id: &str) -> Option<ContainerStateTerminated> {
    let last = reported(input.pod, id)?.last_state.as_ref()?.terminated.as_ref()?;
    (last.container_id.as_deref() != Some(id)).then(|| last.clone())
}

/// The entry of a pod's status for the container with this ID, given with or without its runtime's scheme.
pub(crate) fn reported<'a>(pod: &'a Pod, id: &str) -> Option<&'a ApiContainerStatus> {
    let status = pod.status.as_ref()?;
    let mut all = status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
    all.find(|c| c.container_id.as_deref().is_some_and(|reported| reported.ends_with(id)))
}

fn devices(input: &Input<'_>, container: &str) -> Option<Vec<ResourceStatus>> {
    let found = input.memory.devices.iter().find(|(name, _)| name == container);
    found.filter(|_| !input.memory.is_dropped).map(|(_, devices)| devices.clone())
}

/// Whether a status has fields that API servers before Kubernetes 1.36 drop.
pub(crate) fn has_newer_fields(status: &PodStatus) -> bool {
    let mut containers = status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
    status.resources.is_some() || containers.any(|c| c.allocated_resources_status.is_some())
}

/// Whether a container might have been started. One that is still behind an init container stays waiting, even when the pod is gone.
fn had_turn(input: &Input<'_>, container: &PodContainer) -> bool {
    let is_init = |c: &&PodContainer| matches!(c.kind, Kind::Init | Kind::Sidecar);
    let latest = |c: &PodContainer| input.observed.latest(c.name());
    let before = input.containers.iter().filter(is_init).take_while(|c| c.name() != container.name());
    let is_through = |c: &PodContainer| {
        latest(c).is_some_and(|found| match c.kind {
            Kind::Init => found.state == ContainerState::Exited && found.exit_code == 0,
            _ => found.started_at.is_some(),
        })
    };
    let has_apps = input.containers.iter().any(|c| c.kind == Kind::App && latest(c).is_some());
    has_apps || latest(container).is_some() || before.last().is_none_or(is_through)
}

/// What was told last of a container whose successor is just being started.
fn kept(input: &Input<'_>, name: &str) -> Option<ApiContainerStatus> {
    let is_over = input.pod.metadata.deletion_timestamp.is_some() || input.memory.ended.is_some();
    if is_over || input.memory.problems.contains_key(name) {
        return None;
    }
    let ended = input.observed.instances(name).find(|c| kept_until(input, c).is_some())?;
    let latest = input.observed.latest(name)?;
    let is_followed =
        latest.id != ended.id && latest.state != ContainerState::Created && !input.starts(latest);
    let status = input.pod.status.as_ref().filter(|_| !is_followed)?;
    let mut told = status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
    let of_ended = |told: &&ApiContainerStatus| {
        let id = told.container_id.as_deref().unwrap_or_default();
        told.state.as_ref().is_some_and(|state| state.running.is_some()) && id.ends_with(&ended.id.0)
    };
    told.find(of_ended).cloned()
}

/// How a container of a pod that is over has ended, if the runtime has lost it since: by a reboot, or by garbage collection.
fn forgotten(input: &Input<'_>, name: &str) -> Option<ApiContainerStatus> {
    let status =
        input.pod.status.as_ref().filter(|old| says_over(old) && input.observed.latest(name).is_none())?;
    let all =
        [&status.init_container_statuses, &status.container_statuses, &status.ephemeral_container_statuses];
    let has_ended =
        |told: &&ApiContainerStatus| told.state.as_ref().is_some_and(|state| state.terminated.is_some());
    all.into_iter().flatten().flatten().find(|told| told.name == name).filter(has_ended).cloned()
}

/// Digest references read `repository@sha256:…`; plain ids stay.
fn image_id(container: &PodContainer, c: &ContainerStatus) -> String {
    let image = container.spec.image.as_deref().unwrap_or_default();
    match c.image_ref.is_empty() {
        true => image.to_owned(),
        false => c.image_ref.clone(),
    }
}

fn container_id(facts: &NodeFacts, c: &ContainerStatus) -> String {
    format!("{}://{}", facts.runtime, c.id)
}

/// The state, and whether the container waits to be started (again).
fn state_of(
    input: &Input<'_>,
    container: &PodContainer,
    latest: Option<&ContainerStatus>,
    facts: &NodeFacts,
) -> (ApiState, bool) {
    match latest {
        Some(c) if input.starts(c) => (waiting_to_start(input, container), true),
        Some(c) if c.state == ContainerState::Running => {
            let started_at = c.started_at.map(time);
            (ApiState { running: Some(ContainerStateRunning { started_at }), ..ApiState::default() }, false)
        }
        Some(c) if c.state == ContainerState::Exited => match wait_after_end(input, container, c) {
            Some((reason, message)) => (waiting(reason, Some(message)), true),
            None => (ApiState { terminated: Some(terminated(facts, c)), ..ApiState::default() }, false),
        },
        _ => (waiting_to_start(input, container), true),
    }
}

/// Why an ended container that will be started again is not started yet.
fn wait_after_end(
    input: &Input<'_>,
    container: &PodContainer,
    ended: &ContainerStatus,
) -> Option<(&'static str, String)> {
    let stopping = input.pod.metadata.deletion_timestamp.is_some() || input.memory.ended.is_some();
    let is_left = input.memory.is_over && input.is_superseded(ended);
    if stopping || is_left || !restarts(input, container, ended) {
        return None;
    }
    if crash_wait(input, ended).is_some() {
        let delay = input.memory.crashes.get(&ended.name).map(|b| b.delay).unwrap_or_default();
        return Some(("CrashLoopBackOff", crash_message(input, &ended.name, delay)));
    }
    let problem = input.memory.problems.get(&ended.name).map(|problem| problem.shown(input.now));
    let (reason, message) = problem.or(input.is_superseded(ended).then_some(restart_all::WAITING))?;
    Some((reason, message.to_owned()))
}

pub(crate) fn crash_message(input: &Input<'_>, name: &str, delay: jiff::SignedDuration) -> String {
    let pod = full_name(&pod_ref(input.pod));
    format!("back-off {} restarting failed container={name} pod={pod}", backoff::in_words(delay))
}

fn waiting_to_start(input: &Input<'_>, container: &PodContainer) -> ApiState {
    if let Some(problem) = input.memory.problems.get(container.name()) {
        let (reason, message) = problem.shown(input.now);
        return waiting(reason, Some(message.to_owned()));
    }
    let has_init = input.containers.iter().any(|c| matches!(c.kind, Kind::Init | Kind::Sidecar));
    waiting(if has_init { "PodInitializing" } else { "ContainerCreating" }, None)
}

fn waiting(reason: &str, message: Option<String>) -> ApiState {
    let waiting = ContainerStateWaiting { reason: Some(reason.to_owned()), message };
    ApiState { waiting: Some(waiting), ..ApiState::default() }
}

fn terminated(facts: &NodeFacts, c: &ContainerStatus) -> ContainerStateTerminated {
    ContainerStateTerminated {
        container_id: Some(container_id(facts, c)),
        exit_code: c.exit_code,
        reason: Some(c.reason.as_str().to_owned()).filter(|r| !r.is_empty()),
        message: Some(c.message.clone()).filter(|m| !m.is_empty()),
        started_at: c.started_at.map(time),
        finished_at: c.finished_at.map(time),
        signal: None,
    }
}

/// A container that never ran, in a pod that is gone.
fn lost_state() -> ApiState {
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
