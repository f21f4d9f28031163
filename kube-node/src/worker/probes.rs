//! Manages the probes of running containers and applies their results.

use std::{collections::HashMap, time::Duration};

use k8s_openapi::api::core::v1::{Pod, Probe};
use tokio::sync::mpsc;

use super::{hooks, ops::PodSnapshot};
use crate::{
    events::reference,
    pod::{
        observed::{ContainerProbeState, ObservedPod, PodWorkerState},
        spec::{ContainerKind, PodContainer},
    },
    probe::{ProbeResult, ProbeTasks, ProbeType, Prober},
    seam::{ContainerId, ContainerState, ContainerStatus},
};

/// The capacity of the probe result channel.
const RESULT_CHANNEL_CAPACITY: usize = 16;

/// Starts and stops probe tasks as containers start and exit.
#[derive(Default)]
pub(super) struct ProbeManager {
    running: HashMap<ContainerId, (bool, ProbeTasks)>,
    /// The probe result channel, created when the first probe starts.
    results: Option<(mpsc::Sender<ProbeResult>, mpsc::Receiver<ProbeResult>)>,
}

impl ProbeManager {
    /// Waits for the next probe result. Returns `None` immediately if no probe was ever started.
    pub(super) async fn next_result(&mut self) -> Option<ProbeResult> {
        self.results.as_mut()?.1.recv().await
    }

    /// Reconciles the health entries and probe tasks with the running containers.
    pub(super) fn sync(
        &mut self,
        subject: &PodSnapshot,
        observed: &ObservedPod,
        memory: &mut PodWorkerState,
    ) {
        let alive = |c: &&ContainerStatus| c.state == ContainerState::Running;
        let live: Vec<&ContainerStatus> = observed.containers().iter().filter(alive).collect();
        memory.health.retain(|id, _| live.iter().any(|c| c.id == *id));
        self.running.retain(|id, _| live.iter().any(|c| c.id == *id));
        for status in live {
            // A container does not count as started until its postStart hook has finished.
            if memory.is_starting(&status.name) {
                continue;
            }
            let Some(container) = subject.container(&status.name) else { continue };
            let health = memory
                .health
                .entry(status.id.clone())
                .or_insert_with(|| initial_health(container, status, &subject.pod));
            self.sync_container(subject, container, status, health, memory.is_stopping);
        }
    }

    fn sync_container(
        &mut self,
        subject: &PodSnapshot,
        container: &PodContainer,
        status: &ContainerStatus,
        health: &ContainerProbeState,
        stopping: bool,
    ) {
        let spec = &container.spec;
        let probes = [&spec.startup_probe, &spec.liveness_probe, &spec.readiness_probe];
        if container.kind == ContainerKind::Init || probes.iter().all(|probe| probe.is_none()) {
            return;
        }
        let started = health.started;
        if stopping {
            // A terminating pod's containers are not restarted, but their readiness can still change.
            if let Some((_, tasks)) = self.running.get_mut(&status.id) {
                tasks.stop_all_but_readiness();
            }
            return;
        }
        if self.running.get(&status.id).is_some_and(|(was_started, _)| *was_started == started) {
            return;
        }
        let age = status.started_at.map_or(0, |at| subject.context.clock.now().duration_since(at).as_secs());
        let prober = Prober {
            container_age: Duration::from_secs(age.try_into().unwrap_or_default()),
            metrics: subject.context.metrics.clone(),
            target: hooks::probe_target(subject, &status.id, container),
            object_ref: reference(&subject.pod, Some(container.name())),
            events: subject.context.events.clone(),
            quiet_period: quiet_period(&subject.pod),
            results: self.results.get_or_insert_with(|| mpsc::channel(RESULT_CHANNEL_CAPACITY)).0.clone(),
        };
        // A container that has run for a while was adopted after a kubelet restart, so add jitter to its probes.
        let jitter =
            if age > 10 && !self.running.contains_key(&status.id) { subject.context.jitter() } else { 0.0 };
        let tasks = match started {
            false => ProbeTasks::startup(prober, jitter),
            true => ProbeTasks::liveness_and_readiness(prober, jitter),
        };
        self.running.insert(status.id.clone(), (started, tasks));
    }
}

/// Returns the initial health of a newly observed running container: its last reported status, or else the
/// defaults before any probe.
fn initial_health(container: &PodContainer, status: &ContainerStatus, pod: &Pod) -> ContainerProbeState {
    let reported = pod
        .status
        .iter()
        .flat_map(|s| s.container_statuses.iter().chain(&s.init_container_statuses))
        .flatten();
    let same =
        |id: &Option<String>| id.as_deref().is_some_and(|id| id.ends_with(&format!("//{}", status.id)));
    let reported = reported.into_iter().find(|s| same(&s.container_id));
    ContainerProbeState {
        started: container.spec.startup_probe.is_none() || reported.is_some_and(|s| s.started == Some(true)),
        ready: container.kind != ContainerKind::Init
            && (container.spec.readiness_probe.is_none() || reported.is_some_and(|s| s.ready)),
        probed: false,
        restart: None,
    }
}

/// Adopts `started` and `ready` from a status that arrived after the containers were observed, where no probe
/// has given a result yet.
pub(super) fn adopt_reported_health(
    pod: &Pod,
    containers: &[PodContainer],
    observed: &ObservedPod,
    memory: &mut PodWorkerState,
) {
    for container in containers {
        let Some(status) = observed.latest(container.name()) else { continue };
        let Some(health) = memory.health.get_mut(&status.id) else { continue };
        let reported = initial_health(container, status, pod);
        health.started |= reported.started;
        health.ready |= reported.ready && !health.probed;
    }
}

/// Applies a probe result to the container's health.
pub(super) fn apply_probe_result(
    probe_result: &ProbeResult,
    containers: &[PodContainer],
    observed: &ObservedPod,
    memory: &mut PodWorkerState,
) {
    let Some(status) = observed.containers().iter().find(|c| c.id == probe_result.id) else { return };
    let Some(container) = containers.iter().find(|c| c.name() == status.name) else { return };
    let Some(health) = memory.health.get_mut(&probe_result.id) else { return };
    match (probe_result.kind, probe_result.success) {
        (ProbeType::Startup, true) => health.started = true,
        (ProbeType::Readiness, success) => (health.ready, health.probed) = (success, true),
        (ProbeType::Liveness, true) => {}
        (ProbeType::Startup, false) => {
            health.restart = Some(restart_request("startup", container.spec.startup_probe.as_ref()))
        }
        (ProbeType::Liveness, false) => {
            health.restart = Some(restart_request("liveness", container.spec.liveness_probe.as_ref()));
        }
    }
}

fn restart_request(kind: &str, probe: Option<&Probe>) -> (String, Option<i64>) {
    (format!("failed {kind} probe"), probe.and_then(|p| p.termination_grace_period_seconds))
}

/// The static pods of a control plane start and are replaced together, and fail their probes while they wait for
/// each other. That is no reason for a Warning event. Other pods report every failure, as upstream does.
fn quiet_period(pod: &Pod) -> Duration {
    let tier = pod.metadata.labels.as_ref().and_then(|labels| labels.get("tier"));
    let is_control_plane =
        crate::pod::mirror::is_static(pod) && tier.is_some_and(|tier| tier == "control-plane");
    Duration::from_secs(if is_control_plane { 30 } else { 0 })
}
