//! Stops the pods of a node whose kubelet does not run.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use tokio::time::Instant;

use crate::{
    Clock, Result,
    container::{interruption, probe::ProbeTarget, stop},
    pod::{
        names,
        observed::{ObservedPod, is_alive},
        plan::{DEFAULT_GRACE_SECONDS, PodAction, PodSyncInput, PodSyncPlan, grace_duration},
        spec::PodContainer,
        stop::stop_containers,
        stop_record::StopRecord,
        worker_state::{PodOperationKey, PodWorkerState, StopCause},
    },
    seam::{ContainerFilter, ContainerId, ContainerStatus, Runtime, SandboxStatus},
    state::metrics::KubeletMetrics,
};

/// Stops the containers of `sandboxes` as a kubelet does for a deleted pod: with their preStop hooks and stop
/// signals, and sidecars last. Critical pods stop after the others. Each pod gets its grace period, up to
/// `max_grace_period`.
///
/// The node's kubelet must not run. The next one treats the pods as
/// [`ShutdownPolicy::Suspend`](crate::ShutdownPolicy::Suspend) says, even if this future was dropped.
///
/// # Errors
/// Returns the first error of the runtime, after all other pods have stopped.
pub async fn stop_pods(
    runtime: &Arc<dyn Runtime>,
    sandboxes: &[SandboxStatus],
    max_grace_period: Duration,
) -> Result<()> {
    let mut pods = Vec::new();
    for sandbox in sandboxes {
        pods.push(RecordedPod::read(runtime, sandbox).await?);
    }

    let (critical, ordinary): (Vec<_>, Vec<_>) = pods.iter().partition(|pod| pod.is_critical());
    let ordinary_result = stop_together(&ordinary, max_grace_period).await;
    let critical_result = stop_together(&critical, max_grace_period).await;
    ordinary_result.and(critical_result)
}

/// Stops pods concurrently. Returns the first error once all of them are done.
async fn stop_together(pods: &[&RecordedPod<'_>], max_grace_period: Duration) -> Result<()> {
    let mut stops = Vec::new();
    for pod in pods {
        stops.push(pod.stop(max_grace_period));
    }
    join_all(stops).await.into_iter().collect()
}

/// A pod as the annotations of its running containers describe it, since its spec is not available.
struct RecordedPod<'a> {
    runtime: &'a Arc<dyn Runtime>,
    sandbox: &'a SandboxStatus,
    /// The running containers, in the order of the pod's spec as far as it matters: sidecars come first.
    running: Vec<ContainerStatus>,
}

impl<'a> RecordedPod<'a> {
    async fn read(runtime: &'a Arc<dyn Runtime>, sandbox: &'a SandboxStatus) -> Result<Self> {
        let filter = ContainerFilter { sandbox: Some(sandbox.id.clone()), ..ContainerFilter::default() };
        let mut running = runtime.containers(&filter).await?;
        running.retain(is_alive);
        running.sort_by_key(|container| StopRecord::read(container).sidecar_index.unwrap_or(usize::MAX));

        Ok(Self { runtime, sandbox, running })
    }

    fn is_critical(&self) -> bool {
        self.running.iter().any(|container| StopRecord::read(container).is_critical)
    }

    fn grace_period(&self) -> SignedDuration {
        let recorded = self.running.first().and_then(|first| first.annotations.get(names::GRACE_PERIOD));
        grace_duration(recorded.and_then(|text| text.parse().ok()).unwrap_or(DEFAULT_GRACE_SECONDS))
    }

    /// Carries out the pod worker's plan for a terminating pod, until no container runs.
    async fn stop(&self, max_grace_period: Duration) -> Result<()> {
        let clock = Clock::system();
        let limit = SignedDuration::try_from(max_grace_period).unwrap_or(SignedDuration::MAX);
        let deadline = clock.now() + self.grace_period().min(limit);

        // The order of stopping depends only on the containers, so an empty pod stands in for the real one.
        let pod = Pod::default();
        let containers: Vec<PodContainer> = self.running.iter().map(recorded_container).collect();
        let mut state = PodWorkerState::default();
        let mut operations = FuturesUnordered::new();
        let mut running = self.running.clone();

        while !running.is_empty() {
            let observed = ObservedPod::new(Vec::new(), running.clone());
            let now = clock.now();
            let input =
                PodSyncInput { pod: &pod, containers: &containers, observed: &observed, state: &state, now };
            let mut plan = PodSyncPlan::default();
            stop_containers(&input, &mut plan, deadline);

            for action in plan.actions {
                record_begin(&mut state, &action, deadline);
                operations.push(self.perform(action));
            }

            // Each finished operation may let the plan stop the next container, such as a sidecar.
            let Some(finished) = operations.next().await else { break };
            let Some(key) = finished? else { continue };
            if let PodOperationKey::Stop(id) = &key {
                running.retain(|container| container.id != *id);
            }
            state.operations.end(&key);
        }
        Ok(())
    }

    /// Runs a preStop hook or stops a container, and returns the operation's key. Any other action is ignored.
    async fn perform(&self, action: PodAction) -> Result<Option<PodOperationKey>> {
        match action {
            PodAction::PreStop { id, grace, .. } => {
                let Some(container) = self.container(&id) else { return Ok(None) };
                self.run_hook(container, grace).await;
                Ok(Some(PodOperationKey::PreStop(id)))
            }
            PodAction::Stop { id, grace, hooks, .. } => {
                let Some(container) = self.container(&id) else { return Ok(None) };
                let start = Instant::now();
                interruption::record(container).await;
                if hooks {
                    self.run_hook(container, grace).await;
                }
                stop::signal(&self.target(container), start, grace, &KubeletMetrics::default()).await?;
                Ok(Some(PodOperationKey::Stop(id)))
            }
            _ => Ok(None),
        }
    }

    async fn run_hook(&self, container: &ContainerStatus, grace: Duration) {
        if let Err(error) = stop::run_pre_stop_hook(&self.target(container), grace).await {
            tracing::warn!(pod = %self.sandbox.pod, %error, "the preStop hook of {} failed", container.name);
        }
    }

    fn container(&self, id: &ContainerId) -> Option<&ContainerStatus> {
        self.running.iter().find(|container| container.id == *id)
    }

    fn target(&self, container: &ContainerStatus) -> ProbeTarget {
        ProbeTarget {
            runtime: Arc::clone(self.runtime),
            id: container.id.clone(),
            container: Arc::new(recorded_container(container).spec),
            ip: StopRecord::read(container).ip,
        }
    }
}

fn recorded_container(container: &ContainerStatus) -> PodContainer {
    StopRecord::read(container).into_container(container.name.clone())
}

/// Records that an action has begun, so that the next plan does not repeat it.
fn record_begin(state: &mut PodWorkerState, action: &PodAction, deadline: Timestamp) {
    match action {
        PodAction::PreStop { id, .. } => {
            state.operations.begin(PodOperationKey::PreStop(id.clone()));
            state.containers.begin_pre_stop(id, deadline);
        }
        PodAction::Stop { id, .. } => {
            state.operations.begin(PodOperationKey::Stop(id.clone()));
            state.containers.begin_stop(id, StopCause::Shutdown, deadline);
        }
        _ => {}
    }
}
