//! Runs the probes of a pod's containers.
//!
//! A container has only its startup probe until that succeeds. Its tasks are then replaced by those of the
//! liveness and readiness probes.

use std::{collections::HashMap, time::Duration};

use k8s_openapi::api::core::v1::Pod;
use tokio::sync::mpsc;

use super::operations::{PodSnapshot, probe_target};
use crate::{
    container::probe::{ProbeResult, ProbeTasks, Prober},
    pod::{
        mirror::is_static,
        observed::ObservedPod,
        spec::{ContainerKind, PodContainer},
        worker_state::{ContainerProbeState, PodWorkerState},
    },
    seam::{ContainerId, ContainerState, ContainerStatus},
    state::events::reference,
};

/// The capacity of the probe result channel.
const RESULT_CHANNEL_CAPACITY: usize = 16;
/// A container that is older than this when its first probes start was adopted after a kubelet restart.
const ADOPTED_CONTAINER_AGE: Duration = Duration::from_secs(10);
/// How long the probes of a control plane's static pod may fail without a Warning event.
const CONTROL_PLANE_QUIET_PERIOD: Duration = Duration::from_secs(30);

/// Starts and stops probe tasks as containers start and exit.
#[derive(Default)]
pub(super) struct ProbeManager {
    running: HashMap<ContainerId, ContainerProbes>,
    /// Created when the first probe starts, so that a pod without probes has none.
    results: Option<ResultChannel>,
}

/// The probe tasks of one container.
struct ContainerProbes {
    tasks: ProbeTasks,
    /// Whether the container had passed its startup probe when the tasks were spawned.
    had_started: bool,
}

struct ResultChannel {
    sender: mpsc::Sender<ProbeResult>,
    receiver: mpsc::Receiver<ProbeResult>,
}

impl ProbeManager {
    /// Waits for the next probe result. Returns `None` immediately if no probe was ever started.
    pub(super) async fn next_result(&mut self) -> Option<ProbeResult> {
        self.results.as_mut()?.receiver.recv().await
    }

    /// Reconciles the probe results and probe tasks with the running containers.
    pub(super) fn sync(
        &mut self,
        snapshot: &PodSnapshot,
        observed: &ObservedPod,
        state: &mut PodWorkerState,
    ) {
        let live: Vec<&ContainerStatus> =
            observed.containers().iter().filter(|status| status.state == ContainerState::Running).collect();
        state.probes.retain(|id| live.iter().any(|status| status.id == *id));
        self.running.retain(|id, _| live.iter().any(|status| status.id == *id));

        let is_stopping = state.is_stopping || state.suspension.is_some();
        for status in live {
            // A container does not count as started until its postStart hook has finished.
            if state.operations.is_starting(&status.name) {
                continue;
            }
            let Some(container) = snapshot.container(&status.name) else { continue };
            let health = state.probes.track(&snapshot.pod, container, &status.id);
            if !has_probes(container) {
                continue;
            }

            if !is_stopping {
                self.start_probes(snapshot, container, status, health);
            } else if let Some(probes) = self.running.get_mut(&status.id) {
                // A terminating pod's containers are not restarted, but their readiness can still change.
                probes.tasks.stop_all_but_readiness();
            }
        }
    }

    /// Starts the probes that suit a container's `health`, unless they are running already.
    fn start_probes(
        &mut self,
        snapshot: &PodSnapshot,
        container: &PodContainer,
        status: &ContainerStatus,
        health: &ContainerProbeState,
    ) {
        if self.running.get(&status.id).is_some_and(|probes| probes.had_started == health.started) {
            return;
        }

        let context = &snapshot.context;
        let age_seconds = status.started_at.map_or(0, |at| context.clock.now().duration_since(at).as_secs());
        let container_age = Duration::from_secs(age_seconds.try_into().unwrap_or_default());
        let prober = Prober {
            container_age,
            metrics: context.metrics.clone(),
            target: probe_target(snapshot, &status.id, container.spec.clone()),
            object_ref: reference(&snapshot.pod, Some(container.name())),
            events: context.events.clone(),
            quiet_period: quiet_period(&snapshot.pod),
            results: self.results.get_or_insert_with(ResultChannel::new).sender.clone(),
        };

        // Without jitter, the probes of all adopted containers would run at the same moment.
        let is_adopted = container_age > ADOPTED_CONTAINER_AGE && !self.running.contains_key(&status.id);
        let jitter = if is_adopted { context.jitter() } else { 0.0 };
        let tasks = if health.started {
            ProbeTasks::liveness_and_readiness(prober, jitter)
        } else {
            ProbeTasks::startup(prober, jitter)
        };
        self.running.insert(status.id.clone(), ContainerProbes { tasks, had_started: health.started });
    }
}

impl ResultChannel {
    fn new() -> Self {
        let (sender, receiver) = mpsc::channel(RESULT_CHANNEL_CAPACITY);
        Self { sender, receiver }
    }
}

/// Returns whether a container has probes to run. A regular init container never has.
fn has_probes(container: &PodContainer) -> bool {
    let spec = &container.spec;
    container.kind != ContainerKind::Init
        && (spec.startup_probe.is_some() || spec.liveness_probe.is_some() || spec.readiness_probe.is_some())
}

/// The static pods of a control plane start and are replaced together, and fail their probes while they wait for
/// each other. That is no reason for a Warning event. Other pods report every failure, as upstream does.
fn quiet_period(pod: &Pod) -> Duration {
    let tier = pod.metadata.labels.as_ref().and_then(|labels| labels.get("tier"));
    let is_control_plane = is_static(pod) && tier.is_some_and(|tier| tier == "control-plane");
    if is_control_plane { CONTROL_PLANE_QUIET_PERIOD } else { Duration::ZERO }
}
