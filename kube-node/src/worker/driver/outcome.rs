//! Handles the results of a pod worker's background operations.

use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::ResourceRequirements;

use super::{PodWorker, RETRY_DELAY};
use crate::{
    Error, Result,
    events::Level,
    pod::{
        backoff::Backoff,
        observed::{BackoffReason, ContainerStartFailure, PodOperationKey, VolumeMountState},
        plan::is_in_crash_loop,
        resize::PodLevelResources,
        spec::{PodContainer, full_name, pod_ref},
    },
    seam::{ContainerId, ContainerState},
    volumes::{MountedVolumes, is_attachment_limit_exceeded},
    worker::{ops::PodOperationResult, start::ContainerStartError},
};

/// A container and the resources that were applied to it.
type AppliedContainerResources = (ContainerId, ResourceRequirements);

/// The type, reason and message of an event.
type BackoffEvent = (Level, &'static str, String);

/// The delay before a failed resize is retried.
const RESIZE_RETRY_DELAY: SignedDuration = SignedDuration::from_secs(10);
/// The delay before a failed sandbox creation is retried.
const SANDBOX_RETRY_DELAY: SignedDuration = SignedDuration::from_secs(10);

impl PodWorker {
    /// Clears the state of container starts that were cancelled and so returned no result.
    pub(super) fn clear_aborted_starts(&mut self) {
        let ended: Vec<String> =
            self.starts.iter().filter(|(_, h)| h.is_finished()).map(|(n, _)| n.clone()).collect();
        for name in ended {
            self.starts.remove(&name);
            self.memory.in_flight.remove(&PodOperationKey::Start(name));
        }
    }

    /// Ends all retry delays after the wall clock has jumped. A jump backwards would otherwise extend them by
    /// its length.
    pub(super) fn handle_clock_step(&mut self) {
        if self.context.clock.has_stepped_since(self.clock_step) {
            self.clock_step = self.context.clock.step();
            self.report_after = None;
            self.memory.sandbox_retry = None;
            let now = self.context.clock.now();
            self.memory.mount_retry = self.memory.mount_retry.map(|_| now);
            self.memory.start_failures.values_mut().for_each(|problem| problem.retry_at = now);
            self.retry_after.clear();
        }
    }

    pub(super) fn handle_outcome(&mut self, busy: Option<PodOperationKey>, outcome: PodOperationResult) {
        if let Some(busy) = &busy {
            self.memory.in_flight.remove(busy);
        }
        let now = self.context.clock.now();
        match outcome {
            PodOperationResult::Mounted(result) => self.on_mounted(result, now),
            PodOperationResult::Unmounted(Ok(())) => self.memory.volumes = VolumeMountState::Unmounted,
            PodOperationResult::Unmounted(Err(error)) => self.on_volumes_failed(&error, now),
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

    fn on_mounted(&mut self, result: Result<MountedVolumes>, now: Timestamp) {
        match result {
            Ok(mounted) => {
                self.mounted = Arc::new(mounted);
                self.memory.volumes = VolumeMountState::Mounted;
                self.memory.mount_retry = None;
            }
            Err(error) if is_attachment_limit_exceeded(&error) => {
                let message = "Node has reached its volume attachment limit, rejecting pod";
                self.reject("VolumeAttachmentLimitExceeded", format!("{message}: {error}"));
            }
            Err(error) => self.on_volumes_failed(&error, now),
        }
    }

    fn on_volumes_failed(&mut self, error: &Error, now: Timestamp) {
        tracing::debug!(pod = %pod_ref(&self.pod), %error, "volumes");
        self.volumes_outdated = true;
        self.memory.mount_retry = Some(now + RETRY_DELAY);
    }

    fn on_teardown_failed(&mut self, error: &Error, now: Timestamp) {
        tracing::warn!(pod = %pod_ref(&self.pod), %error, "sandbox");
        self.warn_kill_failed(error);
        self.retry_after.insert(PodOperationKey::Sandbox, now + RETRY_DELAY);
    }

    fn on_stop_failed(&mut self, id: ContainerId, error: &Error, now: Timestamp) {
        tracing::warn!(pod = %pod_ref(&self.pod), %id, %error, "cannot stop a container");
        self.warn_kill_failed(error);
        self.memory.stopping.remove(&id);
        self.retry_after.insert(PodOperationKey::Stop(id), now + RETRY_DELAY);
    }

    fn on_remove_failed(&mut self, id: ContainerId, error: &Error, now: Timestamp) {
        tracing::warn!(pod = %pod_ref(&self.pod), %id, %error, "failed to remove a container");
        self.retry_after.insert(PodOperationKey::Remove(id), now + RETRY_DELAY);
    }

    fn on_deleted(&mut self, result: Result<()>, now: Timestamp) {
        // The pod watch should report the deletion. If it does not, the delete request is sent again.
        let retry_delay = if result.is_ok() { RETRY_DELAY * 5 } else { RETRY_DELAY };
        self.retry_after.insert(PodOperationKey::Delete, now + retry_delay);
        if let Err(error) = result {
            tracing::warn!(pod = %pod_ref(&self.pod), %error, "cannot delete the pod");
        }
    }

    fn warn_kill_failed(&self, error: &Error) {
        if self.memory.is_stopping {
            let message = format!("error killing pod: {error}");
            self.context.events.pod(&self.pod, None, Level::Warning, "FailedKillPod", message);
        }
    }

    fn on_container_started(
        &mut self,
        name: &str,
        result: Result<AppliedContainerResources, ContainerStartError>,
        now: Timestamp,
    ) {
        self.starts.remove(name);
        self.absent_images.remove(name);
        match result {
            Err(_) if self.outdated_starts.contains(name) => {}
            Err(error) => self.record_start_error(name, error, now),
            Ok((id, resources)) => {
                self.memory.pull_backoffs.remove(name);
                self.memory.applied_resources.insert(id, resources);
            }
        }
    }

    fn on_resized(
        &mut self,
        applied: Vec<AppliedContainerResources>,
        result: Result<PodLevelResources>,
        now: Timestamp,
    ) {
        self.memory.applied_resources.extend(applied);
        let error = result.map(|whole| self.memory.pod_level_resources = whole).err();
        self.set_resize_error(error.map(|error| error.to_string()));
        if self.memory.resize_error.is_some() {
            self.retry_after.insert(PodOperationKey::Resize, now + RESIZE_RETRY_DELAY);
        }
    }

    /// Schedules a retry after sandbox creation failed. Upstream retries after 10 s, or after 1 s if
    /// something is merely not ready yet. The delay does not grow, because causes such as exhausted IPs or a
    /// missing network plugin clear without any change to the pod, which should then start promptly.
    fn on_sandbox_failed(&mut self, error: &Error, now: Timestamp) {
        tracing::warn!(pod = %pod_ref(&self.pod), %error, "sandbox");
        let delay =
            if matches!(error, Error::Unavailable { .. }) { RETRY_DELAY } else { SANDBOX_RETRY_DELAY };
        let delay = self.context.claims.backoff(&pod_ref(&self.pod).uid).unwrap_or(delay);
        self.memory.sandbox_retry = self.memory.sandbox_retry.max(Some(now + delay));
    }

    fn record_start_error(&mut self, name: &str, error: ContainerStartError, now: Timestamp) {
        let Some(image) = error.image else {
            let until = now + SignedDuration::from_secs(10);
            let problem = ContainerStartFailure {
                reason: error.reason,
                message: error.message,
                retry_at: until,
                backoff_reason: None,
            };
            // After a failed postStart hook the container exists, and its own terminated state reports the failure.
            if error.reason != "PostStartHookError" {
                self.memory.start_failures.insert(name.to_owned(), problem);
            }
            return;
        };
        let next = Backoff::next(self.memory.pull_backoffs.get(name), now);
        self.memory.pull_backoffs.insert(name.to_owned(), next);
        let text = format!("Back-off pulling image {image:?}: {}: {}", error.reason, error.message);
        let later =
            Some(BackoffReason { from: now + next.delay / 5, reason: "ImagePullBackOff", message: text });
        let problem = ContainerStartFailure {
            reason: error.reason,
            message: error.message,
            retry_at: now + next.delay,
            backoff_reason: later,
        };
        self.absent_images.extend(error.is_absent.then(|| (name.to_owned(), image)));
        self.memory.start_failures.insert(name.to_owned(), problem);
    }

    /// Records one `BackOff` event per backoff period of each container.
    pub(super) fn emit_backoff_events(&mut self, now: Timestamp) {
        if self.memory.is_stopping {
            return;
        }
        for container in Arc::clone(&self.containers).iter() {
            let name = container.name();
            let Some((period, events)) = self.current_backoff(container, now) else { continue };
            if self.backoff_events.insert(name.to_owned(), period) != Some(period) {
                for (level, reason, message) in events {
                    self.context.events.pod(&self.pod, Some(name), level, reason, message);
                }
            }
        }
    }

    /// Returns a time that identifies the backoff period that a container is in, and the period's events.
    fn current_backoff(
        &self,
        container: &PodContainer,
        now: Timestamp,
    ) -> Option<(Timestamp, Vec<BackoffEvent>)> {
        let name = container.name();
        let exited = self.observed.latest(name).filter(|c| c.state == ContainerState::Exited);
        if let Some(exited) = exited.filter(|c| is_in_crash_loop(&self.input(now), container, c)) {
            let pod = full_name(&pod_ref(&self.pod));
            let message = format!("Back-off restarting failed container {name} in pod {pod}");
            return Some((
                exited.finished_at.unwrap_or(exited.created_at),
                vec![(Level::Warning, "BackOff", message)],
            ));
        }
        let failure = self.memory.start_failures.get(name)?;
        let backoff = failure.backoff_reason.as_ref().filter(|backoff| backoff.from <= now)?;
        let message = backoff.message.split(": ").next().unwrap_or_default().to_owned();
        let failed = (Level::Warning, "Failed", format!("Error: {}", backoff.reason));
        Some((backoff.from, vec![(Level::Normal, "BackOff", message), failed]))
    }
}
