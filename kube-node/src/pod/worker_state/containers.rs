//! The history of the starts and stops of a pod's containers.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;

use super::Operations;
use crate::{
    pod::{
        backoff::Backoff,
        observed::ObservedPod,
        spec::PodContainer,
        start_failure::{ContainerStartError, ContainerStartFailure, ImagePullBackoff, StartFailureReason},
        status::reported,
    },
    seam::{ContainerId, ContainerState},
};

/// The delay before a start is retried that failed for another reason than its image.
const START_RETRY_DELAY: SignedDuration = SignedDuration::from_secs(10);

/// Why a container is stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StopCause {
    /// A new instance replaces it.
    Replacement,
    FailedProbe,
    /// Its node shuts down.
    Shutdown,
    /// Its pod or its sandbox ends.
    Termination,
}

/// The backoffs, failures and stops of a pod's containers. Maps with a `String` key are by container name.
#[derive(Debug, Clone, Default)]
pub(crate) struct ContainerHistory {
    pub(crate) crash_backoffs: BTreeMap<String, Backoff>,
    pub(crate) pull_backoffs: BTreeMap<String, Backoff>,
    pub(crate) start_failures: BTreeMap<String, ContainerStartFailure>,
    /// The images that failed to pull and are not on the node.
    pub(crate) absent_images: BTreeMap<String, String>,
    /// The containers whose image has changed during their start, so that its failure no longer matters.
    outdated_starts: BTreeSet<String>,
    /// The restart counts from the API server's status, for containers that the runtime no longer has.
    pub(crate) reported_restarts: BTreeMap<String, u32>,
    /// Containers whose preStop hook was started ahead of stopping them, each with the hook's deadline.
    pub(crate) pre_stop_deadlines: BTreeMap<ContainerId, Timestamp>,
    /// The grace period deadline of each container that is being stopped.
    pub(crate) stopping: BTreeMap<ContainerId, Timestamp>,
    /// Containers that were stopped in order to be replaced by a new instance, regardless of the restart policy.
    pub(crate) replaced: BTreeSet<ContainerId>,
    /// Containers that were stopped for a failed probe, which counts as a failure whatever their exit code.
    pub(crate) failed_probe: BTreeSet<ContainerId>,
    /// Containers that were stopped for a shutdown of the node, and so have not completed.
    pub(crate) interrupted: BTreeSet<ContainerId>,
}

impl ContainerHistory {
    /// Returns the attempt number for a container's next instance.
    pub(crate) fn next_attempt(&self, observed: &ObservedPod, name: &str) -> u32 {
        let from_runtime = observed.latest(name).map(|c| c.attempt + 1);
        let from_status = self.reported_restarts.get(name).map(|n| n + 1);
        from_runtime.max(from_status).unwrap_or(0)
    }

    /// Restores the restart counts of containers that the runtime no longer has from the pod status.
    pub(crate) fn restore_restart_counts(&mut self, pod: &Pod, observed: &ObservedPod) {
        for status in reported::regular_statuses(pod) {
            let has_run = status.container_id.is_some() || status.restart_count > 0;
            if has_run && observed.latest(&status.name).is_none() {
                let count = u32::try_from(status.restart_count).unwrap_or_default();
                self.reported_restarts.insert(status.name.clone(), count);
            }
        }
    }

    /// Records that a container is being started, and advances its crash loop backoff if that is a restart.
    pub(crate) fn begin_start(
        &mut self,
        name: &str,
        observed: &ObservedPod,
        max_backoff: Duration,
        now: Timestamp,
    ) {
        if let Some(exited) = observed.latest(name)
            && exited.state == ContainerState::Exited
        {
            // As upstream, stopping a container's first instance starts no backoff.
            let was_stopped = self.failed_probe.contains(&exited.id) || self.replaced.contains(&exited.id);
            if !was_stopped || observed.previous(name).is_some() {
                let next = Backoff::next(self.crash_backoffs.get(name), now).at_most(max_backoff);
                self.crash_backoffs.insert(name.to_owned(), next);
            }
        }

        self.start_failures.remove(name);
        self.outdated_starts.remove(name);
    }

    pub(crate) fn record_started(&mut self, name: &str) {
        self.absent_images.remove(name);
        self.pull_backoffs.remove(name);
    }

    pub(crate) fn record_start_error(&mut self, name: &str, error: ContainerStartError, now: Timestamp) {
        self.absent_images.remove(name);
        // After a failed postStart hook the container exists, and its own terminated state reports the failure.
        if self.outdated_starts.contains(name) || error.reason == StartFailureReason::PostStartHook {
            return;
        }

        let ContainerStartError { reason, message, image } = error;
        let mut failure =
            ContainerStartFailure { reason, message, retry_at: now + START_RETRY_DELAY, pull_backoff: None };
        if let Some(image) = image {
            let next = Backoff::next(self.pull_backoffs.get(name), now);
            self.pull_backoffs.insert(name.to_owned(), next);
            if image.is_absent {
                self.absent_images.insert(name.to_owned(), image.name.clone());
            }

            // The status shows the error itself for the first fifth of the delay, and then `ImagePullBackOff`.
            failure.retry_at = now + next.delay;
            failure.pull_backoff = Some(ImagePullBackoff { from: now + next.delay / 5, image: image.name });
        }
        self.start_failures.insert(name.to_owned(), failure);
    }

    /// Ends the wait of a container whose image has appeared by other means than a pull.
    pub(crate) fn record_image_present(&mut self, name: &str, now: Timestamp) {
        self.absent_images.remove(name);
        if let Some(failure) = self.start_failures.get_mut(name) {
            failure.retry_at = now;
        }
    }

    pub(crate) fn begin_pre_stop(&mut self, id: &ContainerId, deadline: Timestamp) {
        self.pre_stop_deadlines.insert(id.clone(), deadline);
    }

    pub(crate) fn begin_stop(&mut self, id: &ContainerId, cause: StopCause, deadline: Timestamp) {
        self.stopping.insert(id.clone(), deadline);
        match cause {
            StopCause::Replacement => _ = self.replaced.insert(id.clone()),
            StopCause::FailedProbe => _ = self.failed_probe.insert(id.clone()),
            StopCause::Shutdown => _ = self.interrupted.insert(id.clone()),
            StopCause::Termination => {}
        }
    }

    pub(crate) fn record_stop_failure(&mut self, id: &ContainerId) {
        self.stopping.remove(id);
    }

    /// Resets the backoffs that a spec change makes obsolete: that of restarts if a container's image or
    /// resources have changed, and that of pulls if its image has. Other start failures are retried at once.
    pub(crate) fn record_spec_change(
        &mut self,
        before: &[PodContainer],
        after: &[PodContainer],
        operations: &Operations,
    ) {
        self.start_failures.retain(|_, failure| failure.pull_backoff.is_some());

        for container in after {
            let name = container.name();
            let Some(old) = before.iter().find(|old| old.name() == name) else { continue };
            let has_new_image = old.spec.image != container.spec.image;
            if has_new_image || old.spec.resources != container.spec.resources {
                self.crash_backoffs.remove(name);
            }
            if has_new_image {
                self.pull_backoffs.remove(name);
                self.start_failures.remove(name);
                self.absent_images.remove(name);
                if operations.is_starting(name) {
                    self.outdated_starts.insert(name.to_owned());
                }
            }
        }
    }

    pub(super) fn retain(&mut self, exists: impl Fn(&ContainerId) -> bool) {
        self.stopping.retain(|id, _| exists(id));
        self.pre_stop_deadlines.retain(|id, _| exists(id));
        self.replaced.retain(&exists);
        self.failed_probe.retain(&exists);
        self.interrupted.retain(&exists);
    }
}
