//! Hands whatever woke a pod worker to the part that it concerns.

use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use tokio::task::JoinError;

use super::PodWorker;
use crate::{
    Error, Result,
    container::probe::ProbeResult,
    pod::{
        read::decode_pod, resize::PodLevelResources, spec::pod_ref, start_failure::ContainerStartError,
        status::NewerStatusFields, termination::PodRejection, worker_state::PodOperationKey,
    },
    seam::ContainerId,
    state::events::Level,
    storage::volumes::{MountError, MountedVolumes},
    worker::{
        ApiPodState, PodUpdate, RETRY_DELAY, events,
        operations::{AppliedResources, PodOperationResult},
        tasks::FinishedOperation,
        tracked_pod::PodChange,
    },
};

const RESIZE_RETRY_DELAY: SignedDuration = SignedDuration::from_secs(10);
const SANDBOX_RETRY_DELAY: SignedDuration = SignedDuration::from_secs(10);
/// The delay before mounting again after the pod's volumes were too large for the kubelet's memory.
const TOO_LARGE_RETRY_DELAY: SignedDuration = SignedDuration::from_secs(60);
/// The number of a pod's volumes that delay the retry of a mount by another second, since it repeats all of them.
const VOLUMES_PER_RETRY_SECOND: usize = 16;
/// The number of a pod's containers that delay the retry of a status patch by another second.
const CONTAINERS_PER_RETRY_SECOND: usize = 256;
/// How long the pod watch has to report a deletion, before the delete request is sent again.
const DELETION_TIMEOUT: SignedDuration = SignedDuration::from_secs(10);

/// The event that wakes a pod worker.
pub(super) enum Wakeup {
    Update(PodUpdate),
    /// The runtime's state may have changed.
    RuntimeEvent,
    Timer,
    Operation(Result<FinishedOperation, JoinError>),
    Probe(ProbeResult),
    /// An API object that one of the pod's volumes uses has changed.
    VolumeSourceChanged,
}

/// The work that a pod worker does after waking up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NextStep {
    Sync,
    /// Query the runtime, and sync only if something changed. Most runtime events are caused by the worker's
    /// own actions.
    Observe,
    ObserveAndSync,
}

impl Wakeup {
    fn next_step(&self) -> NextStep {
        use PodOperationResult::{Mounted, Reported};

        match self {
            // None of these changes anything in the runtime, so the last observation is still good.
            Self::Update(_)
            | Self::Probe(_)
            | Self::Operation(Ok(FinishedOperation { result: Reported(Ok(_)) | Mounted(Ok(_)), .. })) => {
                NextStep::Sync
            }
            Self::RuntimeEvent => NextStep::Observe,
            Self::Operation(_) | Self::Timer | Self::VolumeSourceChanged => NextStep::ObserveAndSync,
        }
    }
}

impl PodWorker {
    pub(super) fn apply_wakeup(&mut self, wakeup: Wakeup) -> NextStep {
        let next = wakeup.next_step();
        match wakeup {
            Wakeup::Update(update) => self.apply_update(update),
            Wakeup::RuntimeEvent | Wakeup::Timer => {}
            Wakeup::Operation(Ok(FinishedOperation { key, result })) => {
                if let Some(key) = &key {
                    self.state.operations.end(key);
                }
                self.apply_result(result);
            }
            // A panicked operation leaves unknown state, so propagate the panic and let a new worker observe
            // everything again.
            Wakeup::Operation(Err(error)) if error.is_panic() => {
                std::panic::resume_unwind(error.into_panic())
            }
            // Only container starts are ever aborted.
            Wakeup::Operation(Err(_)) => {
                for key in self.tasks.take_ended_starts() {
                    self.state.operations.end(&key);
                }
            }
            Wakeup::Probe(result) => self.apply_probe_result(&result),
            Wakeup::VolumeSourceChanged => self.state.volumes.record_source_change(),
        }
        next
    }

    pub(super) fn apply_update(&mut self, update: PodUpdate) {
        match update.state {
            ApiPodState::Deleted(at) => self.pod.mark_deleted(at),
            ApiPodState::Pod(pod) => {
                let change = self.pod.apply(pod.get(), self.observer.observed());
                self.apply_change(change);
            }
        }

        if let Some(event) = self.state.resize.set_pending(self.pod.current(), update.resize_refusal) {
            events::record_resize(&self.context.events, &self.pod, event);
        }

        self.state.set_suspension(update.suspension_deadline);

        // The pod may have reached a terminal phase on its own in the meantime.
        if let Some(termination) = update.termination
            && !self.input(self.context.clock.now()).is_terminal()
        {
            self.terminate(termination);
        }
    }

    fn apply_change(&mut self, change: PodChange) {
        let Self { pod, state, .. } = self;
        if change.is_deletion_requested {
            self.status.hold(self.context.clock.now());
        }
        if change.outdates_volumes {
            state.volumes.mark_outdated();
        }
        if change.adopts_status {
            state.probes.adopt_reported(pod.current(), pod.containers(), self.observer.observed());
        }
        if let Some(before) = change.previous_containers {
            state.containers.record_spec_change(&before, pod.containers(), &state.operations);
        }

        if change.is_resized && !state.is_stopping {
            state.details.dropped_fields = NewerStatusFields::default();
            state.operations.end_delay(&PodOperationKey::Resize);
            events::record_resize(&self.context.events, pod, state.resize.begin(pod.current()));
        }
    }

    fn apply_probe_result(&mut self, result: &ProbeResult) {
        // The container may have been removed while the result was in the channel.
        let observed = self.observer.observed().containers();
        let Some(status) = observed.iter().find(|status| status.id == result.id) else { return };
        let Some(container) = self.pod.container(&status.name) else { return };
        self.state.probes.record(container, &result.id, result.kind, result.success);
    }

    fn apply_result(&mut self, result: PodOperationResult) {
        let now = self.context.clock.now();
        match result {
            PodOperationResult::Mounted(result) => self.on_mounted(result, now),
            PodOperationResult::Unmounted(Ok(())) => self.state.volumes.record_unmounted(),
            PodOperationResult::VolumesReleased(Ok(())) => self.state.volumes.record_released(),
            PodOperationResult::Unmounted(Err(error)) | PodOperationResult::VolumesReleased(Err(error)) => {
                self.on_volumes_failed(&error, now)
            }
            PodOperationResult::SandboxCreated(Err(error)) => self.on_sandbox_failed(&error, now),
            PodOperationResult::SandboxTornDown(Err(error)) => self.on_teardown_failed(&error, now),
            PodOperationResult::Started(name, result) => self.on_container_started(&name, result, now),
            PodOperationResult::Resized(applied, result) => self.on_resized(applied, result, now),
            PodOperationResult::Stopped(id, Err(error)) => self.on_stop_failed(id, &error, now),
            PodOperationResult::Removed(id, Err(error)) => self.on_remove_failed(id, &error, now),
            PodOperationResult::Deleted(result) => self.on_deleted(result, now),
            PodOperationResult::Reported(result) => self.on_status_reported(result, now),
            PodOperationResult::PreStopFinished
            | PodOperationResult::SandboxCreated(Ok(()))
            | PodOperationResult::SandboxTornDown(Ok(()))
            | PodOperationResult::Stopped(_, Ok(()))
            | PodOperationResult::Removed(_, Ok(())) => {}
        }
    }

    fn on_mounted(&mut self, result: Result<MountedVolumes, MountError>, now: Timestamp) {
        match result {
            Ok(mounted) => {
                self.volumes.mounted = Arc::new(mounted);
                self.state.volumes.record_mounted();
            }
            Err(MountError::AttachmentLimit(error)) => {
                let message = format!("Node has reached its volume attachment limit, rejecting pod: {error}");
                self.reject(PodRejection::new("VolumeAttachmentLimitExceeded", message));
            }
            Err(MountError::TooLarge(_)) => self.state.volumes.record_failure(now + TOO_LARGE_RETRY_DELAY),
            Err(error) => self.on_volumes_failed(&error, now),
        }
    }

    fn on_volumes_failed(&mut self, error: &dyn std::error::Error, now: Timestamp) {
        tracing::debug!(
            pod = %pod_ref(self.pod.current()),
            %error,
            "failed to mount or unmount the pod's volumes, retrying"
        );

        let volumes = self.pod.current().spec.as_ref().and_then(|spec| spec.volumes.as_ref());
        let extra_seconds = volumes.map_or(0, Vec::len) / VOLUMES_PER_RETRY_SECOND;
        let extra_delay = SignedDuration::from_secs(extra_seconds as i64);
        self.state.volumes.record_failure(now + RETRY_DELAY + extra_delay);
    }

    /// Schedules a retry after sandbox creation failed. Upstream retries after 10 s, or after 1 s if
    /// something is merely not ready yet. The delay does not grow, because causes such as exhausted IPs or a
    /// missing network plugin clear without any change to the pod, which should then start promptly.
    fn on_sandbox_failed(&mut self, error: &Error, now: Timestamp) {
        let pod = pod_ref(self.pod.current());
        tracing::warn!(%pod, %error, "failed to create the pod's sandbox, retrying");

        // A failure to prepare the pod's ResourceClaims has its own backoff.
        let delay = match self.context.claims.backoff(&pod.uid) {
            Some(backoff) => backoff,
            None if matches!(error, Error::Unavailable { .. }) => RETRY_DELAY,
            None => SANDBOX_RETRY_DELAY,
        };
        self.state.sandbox.record_failure(now + delay);
    }

    fn on_teardown_failed(&mut self, error: &Error, now: Timestamp) {
        let pod = pod_ref(self.pod.current());
        tracing::warn!(%pod, %error, "failed to stop or remove the pod's sandbox, retrying");
        self.warn_kill_failed(error);
        self.state.operations.delay(PodOperationKey::Sandbox, now + RETRY_DELAY);
    }

    fn on_container_started(
        &mut self,
        name: &str,
        result: Result<AppliedResources, ContainerStartError>,
        now: Timestamp,
    ) {
        match result {
            Ok(AppliedResources { id, resources }) => {
                self.state.containers.record_started(name);
                self.state.resize.applied.insert(id, resources);
            }
            Err(error) => self.state.containers.record_start_error(name, error, now),
        }
    }

    fn on_resized(
        &mut self,
        applied: Vec<AppliedResources>,
        result: Result<PodLevelResources>,
        now: Timestamp,
    ) {
        for AppliedResources { id, resources } in applied {
            self.state.resize.applied.insert(id, resources);
        }

        if result.is_err() {
            self.state.operations.delay(PodOperationKey::Resize, now + RESIZE_RETRY_DELAY);
        }
        if let Some(event) = self.state.resize.record_attempt(result.map_err(|error| error.to_string())) {
            events::record_resize(&self.context.events, &self.pod, event);
        }
    }

    fn on_stop_failed(&mut self, id: ContainerId, error: &Error, now: Timestamp) {
        tracing::warn!(pod = %pod_ref(self.pod.current()), %id, %error, "failed to stop a container, retrying");
        self.warn_kill_failed(error);
        self.state.containers.record_stop_failure(&id);
        self.state.operations.delay(PodOperationKey::Stop(id), now + RETRY_DELAY);
    }

    fn on_remove_failed(&mut self, id: ContainerId, error: &Error, now: Timestamp) {
        tracing::warn!(pod = %pod_ref(self.pod.current()), %id, %error, "failed to remove a container, retrying");
        self.state.operations.delay(PodOperationKey::Remove(id), now + RETRY_DELAY);
    }

    fn on_deleted(&mut self, result: Result<()>, now: Timestamp) {
        let delay = match result {
            // The plan asks for the deletion until the watch reports it.
            Ok(()) => DELETION_TIMEOUT,
            Err(error) => {
                tracing::warn!(pod = %pod_ref(self.pod.current()), %error, "failed to delete the pod, retrying");
                RETRY_DELAY
            }
        };
        self.state.operations.delay(PodOperationKey::Delete, now + delay);
    }

    fn on_status_reported(&mut self, response: Result<String>, now: Timestamp) {
        let result = response.and_then(|response| self.apply_patch_response(&response, now));
        let Err(error) = result else { return };

        let extra_seconds = self.pod.containers().len() / CONTAINERS_PER_RETRY_SECOND;
        self.status.record_failure(&error, now + SignedDuration::from_secs(extra_seconds as i64));

        // NotFound is not logged, because the watch will report the deletion.
        if !error.is_not_found() && !kube_ctrl_informer::outage::is_unavailable(&error) {
            tracing::warn!(pod = %pod_ref(self.pod.current()), %error, "failed to update the pod status, retrying");
        }
    }

    fn apply_patch_response(&mut self, response: &str, now: Timestamp) -> Result<()> {
        // Usually the watch has delivered this version already, which saves decoding it twice.
        if !self.pod.has_version_of(response) {
            let pod = decode_pod(response)
                .map_err(|error| Error::Failed(format!("cannot read the pod: {error}")))?;
            let change = self.pod.apply_patch_response(pod, self.observer.observed());
            self.apply_change(change);
        }

        self.status.record_response(response, &self.pod, &mut self.state.details.dropped_fields, now);
        Ok(())
    }

    fn warn_kill_failed(&self, error: &Error) {
        if self.state.is_stopping {
            let message = format!("error killing pod: {error}");
            self.context.events.pod(self.pod.current(), None, Level::Warning, "FailedKillPod", message);
        }
    }
}
