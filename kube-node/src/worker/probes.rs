//! Runs the probes of a pod's containers.

use std::{collections::HashMap, time::Duration};

use k8s_openapi::api::core::v1::Pod;
use tokio::sync::mpsc;

use super::operations::{PodSnapshot, probe_target};
use crate::{
    container::probe::{ProbeResult, ProbeTasks, Prober},
    pod::{
        observed::ObservedPod,
        spec::{ContainerKind, PodContainer},
        worker_state::{ContainerProbeState, PodWorkerState},
    },
    seam::{ContainerId, ContainerState, ContainerStatus},
    state::events::reference,
};

/// The capacity of the probe result channel.
const RESULT_CHANNEL_CAPACITY: usize = 16;

/// Starts and stops probe tasks as containers start and exit.
#[derive(Default)]
pub(super) struct ProbeManager {
    /// The tasks of each container, and whether it had started when they were spawned.
    running: HashMap<ContainerId, (bool, ProbeTasks)>,
    /// The probe result channel, created when the first probe starts.
    results: Option<(mpsc::Sender<ProbeResult>, mpsc::Receiver<ProbeResult>)>,
}

impl ProbeManager {
    /// Waits for the next probe result. Returns `None` immediately if no probe was ever started.
    pub(super) async fn next_result(&mut self) -> Option<ProbeResult> {
        self.results.as_mut()?.1.recv().await
    }

    /// Reconciles the probe results and probe tasks with the running containers.
    pub(super) fn sync(
        &mut self,
        snapshot: &PodSnapshot,
        observed: &ObservedPod,
        state: &mut PodWorkerState,
    ) {
        let alive = |c: &&ContainerStatus| c.state == ContainerState::Running;
        let live: Vec<&ContainerStatus> = observed.containers().iter().filter(alive).collect();
        state.probes.retain(|id| live.iter().any(|c| c.id == *id));
        self.running.retain(|id, _| live.iter().any(|c| c.id == *id));

        for status in live {
            // A container does not count as started until its postStart hook has finished.
            if state.operations.is_starting(&status.name) {
                continue;
            }
            let Some(container) = snapshot.container(&status.name) else { continue };
            let health = state.probes.track(&snapshot.pod, container, &status.id);
            let is_stopping = state.is_stopping || state.suspension.is_some();
            self.sync_container(snapshot, container, status, health, is_stopping);
        }
    }

    fn sync_container(
        &mut self,
        snapshot: &PodSnapshot,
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

        let age = status.started_at.map_or(0, |at| snapshot.context.clock.now().duration_since(at).as_secs());
        let prober = Prober {
            container_age: Duration::from_secs(age.try_into().unwrap_or_default()),
            metrics: snapshot.context.metrics.clone(),
            target: probe_target(snapshot, &status.id, container.spec.clone()),
            object_ref: reference(&snapshot.pod, Some(container.name())),
            events: snapshot.context.events.clone(),
            quiet_period: quiet_period(&snapshot.pod),
            results: self.results.get_or_insert_with(|| mpsc::channel(RESULT_CHANNEL_CAPACITY)).0.clone(),
        };

        // A container that has run for a while was adopted after a kubelet restart, so add jitter to its probes.
        let jitter =
            if age > 10 && !self.running.contains_key(&status.id) { snapshot.context.jitter() } else { 0.0 };
        let tasks = match started {
            false => ProbeTasks::startup(prober, jitter),
            true => ProbeTasks::liveness_and_readiness(prober, jitter),
        };
        self.running.insert(status.id.clone(), (started, tasks));
    }
}

/// The static pods of a control plane start and are replaced together, and fail their probes while they wait for
/// each other. That is no reason for a Warning event. Other pods report every failure, as upstream does.
fn quiet_period(pod: &Pod) -> Duration {
    let tier = pod.metadata.labels.as_ref().and_then(|labels| labels.get("tier"));
    let is_control_plane =
        crate::pod::mirror::is_static(pod) && tier.is_some_and(|tier| tier == "control-plane");
    Duration::from_secs(if is_control_plane { 30 } else { 0 })
}
