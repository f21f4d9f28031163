//! The loop of one pod's worker: observe, [sync], sleep, and apply the [wakeup].

mod sync;
mod wakeup;

use std::{sync::Arc, time::Duration};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};

use self::wakeup::{NextStep, Wakeup};
use super::{
    ApiPodState, PodAdmissionState, PodUpdate, PodWorkerContext,
    admission::finish_admission,
    events::{self, BackoffEvents},
    observer::RuntimeObserver,
    operations::PodOperationResult,
    probes::ProbeManager,
    status_reporter::StatusReporter,
    tasks::{FinishedOperation, OperationTasks},
    trace::SyncSpan,
    tracked_pod::TrackedPod,
    volumes::PodVolumes,
};
use crate::{
    pod::{
        plan::{PodSyncInput, termination_grace_seconds},
        stored::CompressiblePod,
        termination::{PodRejection, PodTermination, TerminationReason},
        worker_state::{PodWorkerState, ResizeState},
    },
    state::{metrics::DurationMetric, termination_stages::PodTerminationStage},
};

/// How long to wait for the watch to deliver a status patch's result. The patch response is decoded only if
/// it does not.
const WATCH_ECHO_TIMEOUT: Duration = Duration::from_millis(250);

/// Syncs one pod, from when it is first seen until it is fully removed. The [parent module](super) describes
/// its parts.
pub(super) struct PodWorker {
    context: Arc<PodWorkerContext>,
    pod: TrackedPod,
    observer: RuntimeObserver,
    state: PodWorkerState,
    tasks: OperationTasks,
    volumes: PodVolumes,
    probes: ProbeManager,
    status: StatusReporter,
    backoff_events: BackoffEvents,
    span: SyncSpan,
    /// The pod's termination progress, as last published to the components that wait for it.
    stage: Option<PodTerminationStage>,
    /// The sum of all wall clock jumps when the retry times were computed, used to detect a later jump.
    clock_step: SignedDuration,
}

impl PodWorker {
    pub(super) fn new(context: Arc<PodWorkerContext>, pod: Arc<Pod>) -> Self {
        let state = PodWorkerState {
            started_at: Some(context.clock.now()),
            resize: ResizeState::new(&pod),
            ..PodWorkerState::default()
        };
        Self {
            pod: TrackedPod::new(pod),
            observer: RuntimeObserver::default(),
            state,
            tasks: OperationTasks::default(),
            volumes: PodVolumes::default(),
            probes: ProbeManager::default(),
            status: StatusReporter::default(),
            backoff_events: BackoffEvents::default(),
            span: SyncSpan::default(),
            stage: None,
            clock_step: context.clock.step(),
            context,
        }
    }

    /// Consumes the worker and returns the pod as last seen in the API server.
    pub(super) fn into_api_pod(self) -> Arc<Pod> {
        Arc::clone(self.pod.reported())
    }

    /// Runs until the pod is fully removed. If the future is dropped earlier, the containers keep running.
    pub(super) async fn run(
        &mut self,
        admission: &PodAdmissionState,
        mut updates: watch::Receiver<PodUpdate>,
        runtime_event: &Notify,
    ) {
        Box::pin(self.admit(admission)).await;
        // The first update may already be the pod's deletion.
        self.apply_latest_update(&mut updates);

        let mut next = NextStep::ObserveAndSync;
        let mut wake_at = Instant::now();
        // The start latency is measured only for a pod that this worker starts, not for one that it adopts.
        let mut first_seen = if self.pod.is_new() { Some(wake_at) } else { None };

        loop {
            let start = Instant::now();
            let needs_sync = match next {
                NextStep::Sync => true,
                NextStep::Observe => self.observe().await,
                NextStep::ObserveAndSync => {
                    self.observe().await;
                    true
                }
            };
            if needs_sync {
                let next_sync = self.sync();
                self.record_sync_metrics(start, &mut first_seen);
                let Some(next_sync) = next_sync else { return };
                wake_at = next_sync;
            }

            let Some(wakeup) = self.idle(&mut updates, runtime_event, wake_at).await else { return };
            next = self.apply_wakeup(wakeup);
        }
    }

    async fn admit(&mut self, admission: &PodAdmissionState) {
        let rejection = match admission {
            PodAdmissionState::Admitted => None,
            PodAdmissionState::Rejected(rejection) => Some(rejection.clone()),
            PodAdmissionState::Fits => {
                self.status.hold(self.context.clock.now());
                finish_admission(&self.context, self.pod.current()).await
            }
        };
        if let Some(rejection) = rejection {
            self.reject(rejection);
        }
    }

    /// Returns whether the runtime's state has changed. The future is boxed, since an idle worker would
    /// otherwise keep its memory.
    fn observe(&mut self) -> impl Future<Output = bool> {
        Box::pin(self.observer.refresh(&self.context, &self.pod, &mut self.state))
    }

    /// Waits for the next wakeup. Returns `None` if the update channel has closed. If this future is
    /// cancelled, the worker may be left without its pod.
    async fn idle(
        &mut self,
        updates: &mut watch::Receiver<PodUpdate>,
        runtime_event: &Notify,
        until: Instant,
    ) -> Option<Wakeup> {
        let packed = self.pack(updates);
        let wakeup = self.next_wakeup(updates, runtime_event, until).await?;
        if let Some(stored) = packed {
            self.pod.unpack(&stored);
        }

        if let Wakeup::Operation(Ok(FinishedOperation { result, .. })) = &wakeup
            && let PodOperationResult::Reported(Ok(response)) = result
        {
            Box::pin(self.await_watch_echo(updates, response)).await;
        }
        Some(wakeup)
    }

    async fn next_wakeup(
        &mut self,
        updates: &mut watch::Receiver<PodUpdate>,
        runtime_event: &Notify,
        until: Instant,
    ) -> Option<Wakeup> {
        // A random order would make the reported statuses differ between runs with one seed.
        tokio::select! {
            biased;
            changed = updates.changed() => match changed {
                Ok(()) => Some(Wakeup::Update(updates.borrow_and_update().clone())),
                // The dispatcher has dropped this worker's handle.
                Err(_) => None,
            },
            Some(joined) = self.tasks.join_next() => Some(Wakeup::Operation(joined)),
            Some(result) = self.probes.next_result() => Some(Wakeup::Probe(result)),
            () = self.volumes.source_changed() => Some(Wakeup::VolumeSourceChanged),
            () = runtime_event.notified() => Some(Wakeup::RuntimeEvent),
            () = tokio::time::sleep_until(until) => Some(Wakeup::Timer),
        }
    }

    /// Drops the decoded pod to save memory, if no operation is running and the status is fully reported.
    fn pack(&mut self, updates: &watch::Receiver<PodUpdate>) -> Option<CompressiblePod> {
        let ApiPodState::Pod(stored) = updates.borrow().state.clone() else { return None };
        if !self.tasks.is_empty() || !self.pod.pack(&stored, &self.context.dictionary) {
            return None;
        }

        // A clone has none of the spare capacity that emptied maps keep.
        self.state = self.state.clone();
        self.tasks.shrink();
        Some(stored)
    }

    /// Waits briefly for the pod watch to deliver the resourceVersion that a status patch returned.
    async fn await_watch_echo(&mut self, updates: &mut watch::Receiver<PodUpdate>, response: &str) {
        if self.pod.has_version_of(response) {
            return;
        }

        let changed = tokio::time::timeout(WATCH_ECHO_TIMEOUT, updates.changed()).await;
        if matches!(changed, Ok(Ok(()))) {
            self.apply_latest_update(updates);
        }
    }

    fn apply_latest_update(&mut self, updates: &mut watch::Receiver<PodUpdate>) {
        let update = updates.borrow_and_update().clone();
        self.apply_update(update);
    }

    /// Records the duration of a sync, and the pod's start latency once all its containers have started.
    fn record_sync_metrics(&self, start: Instant, first_seen: &mut Option<Instant>) {
        let metrics = &self.context.metrics;
        let operation = if first_seen.is_some() { "create" } else { "sync" };
        metrics.observe(DurationMetric::PodWorker, Some(operation), start.elapsed());

        if let Some(seen) = *first_seen
            && self.have_all_containers_started()
        {
            metrics.observe(DurationMetric::PodStart, None, seen.elapsed());
            *first_seen = None;
        }
    }

    fn have_all_containers_started(&self) -> bool {
        let observed = self.observer.observed();
        let mut containers = self.pod.current().spec.iter().flat_map(|spec| &spec.containers);
        containers.all(|container| {
            observed.latest(&container.name).is_some_and(|status| status.started_at.is_some())
        })
    }

    fn input(&self, now: Timestamp) -> PodSyncInput<'_> {
        self.pod.input(self.observer.observed(), &self.state, now)
    }

    fn reject(&mut self, rejection: PodRejection) {
        self.record_first_termination(rejection.reason, &rejection.message);
        self.state.reject(rejection, self.context.clock.now());
    }

    fn record_first_termination(&self, reason: TerminationReason, message: &str) {
        if self.state.termination.is_none() {
            events::record_termination(&self.context.events, self.pod.current(), reason, message);
        }
    }

    fn terminate(&mut self, termination: PodTermination) {
        self.record_first_termination(termination.reason, &termination.message);
        let grace = termination_grace_seconds(self.pod.current());
        self.state.terminate(termination, grace, self.context.clock.now());
    }
}
