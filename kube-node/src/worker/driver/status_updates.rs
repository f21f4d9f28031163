//! Decides when a pod worker sends status updates to the API server, and handles the responses.

use std::{sync::Arc, time::Duration};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PodStatus;
use kube_ctrl_informer::ObjectIdentity;
use tokio::sync::watch;

use super::{PodWorker, RETRY_DELAY, updates::resource_version};
use crate::{
    Error, Result,
    pod::{
        mirror::is_static,
        phase::has_terminal_phase,
        plan::{DesiredPodState, PodAction},
        read::decode_pod,
        spec::pod_ref,
        status::NewerStatusFields,
    },
    seam::ContainerState,
    worker::{
        PodUpdate,
        ops::{PodSnapshot, send_status},
        report::status_patch,
    },
};

/// How long status updates are held back while a pod starts or stops. If it finishes in that time, watchers
/// see one update instead of two.
const STATUS_COALESCE_WINDOW: SignedDuration = SignedDuration::from_millis(500);
/// How long to wait for the watch to deliver a status patch's result. The patch response is decoded only if
/// it does not.
const WATCH_ECHO_TIMEOUT: Duration = Duration::from_millis(250);

impl PodWorker {
    /// Returns until when status updates are held back, because the pod's startup or termination is
    /// proceeding normally.
    pub(super) fn status_deferred_until(
        &self,
        desired: DesiredPodState,
        planned: &[PodAction],
        now: Timestamp,
    ) -> Option<Timestamp> {
        let until =
            self.unreported_since?.checked_add(STATUS_COALESCE_WINDOW).ok().filter(|until| now < *until)?;
        // The status has to record how the containers of an evicted pod ended before they are removed.
        if self.input(now).is_evicted() {
            return None;
        }

        let is_busy =
            planned.iter().any(|action| *action != PodAction::DeletePod) || !self.memory.in_flight.is_empty();
        let has_ended = self.observed.containers().iter().any(|c| c.state == ContainerState::Exited);
        (is_busy && (desired != DesiredPodState::Run || !has_ended)).then_some(until)
    }

    /// Reports the fields that the API server dropped again once its version has changed.
    pub(super) fn handle_version_change(&mut self) {
        let minor = *self.context.emulated_minor.borrow();
        if std::mem::replace(&mut self.emulated_minor, minor) != minor {
            self.memory.dropped_fields = NewerStatusFields::default();
        }
    }

    /// Sets the pod's status and sends it if it has changed. Returns `true` if the API server already has it.
    pub(super) fn report_status(
        &mut self,
        subject: &PodSnapshot,
        new_status: PodStatus,
        now: Timestamp,
    ) -> bool {
        self.unreported_since = None;
        self.set_status(new_status);
        if let Some(registry) = &self.context.pod_registry {
            registry.publish(&self.pod);
        }

        // A static pod without a mirror pod has no object to patch, and its name may belong to another pod.
        let lacks_mirror = is_static(&self.pod) && self.pod.metadata.resource_version.is_none();
        if self.status_in_flight
            || lacks_mirror
            || self.deleted_at.is_some()
            || Arc::ptr_eq(&self.pod, &self.api_pod)
        {
            return !self.status_in_flight;
        }

        let none = PodStatus::default();
        let [api_status, new_status] =
            [&self.api_pod, &self.pod].map(|pod| pod.status.as_ref().unwrap_or(&none));
        let Some(change) = status_patch(api_status, new_status) else { return true };
        if self.report_after.is_some_and(|at| at > now) {
            return false;
        }

        let is_terminal = has_terminal_phase(new_status);
        self.status_in_flight = true;
        self.reported_newer_fields = NewerStatusFields::of(new_status);
        self.report_base_version.clone_from(&self.pod.metadata.resource_version);
        let subject = subject.clone();
        self.ops.spawn(async move { (None, send_status(subject, change, is_terminal).await) });
        false
    }

    /// Waits briefly for the pod watch to deliver the resourceVersion that a status patch returned.
    pub(super) async fn await_watch_echo(
        &mut self,
        updates: &mut watch::Receiver<PodUpdate>,
        response: &str,
    ) {
        if !self.has_observed_version(response)
            && matches!(tokio::time::timeout(WATCH_ECHO_TIMEOUT, updates.changed()).await, Ok(Ok(())))
        {
            self.apply_latest_update(updates);
        }
    }

    /// Returns whether the watch has delivered this resourceVersion of the pod, or a later one.
    fn has_observed_version(&self, pod: &str) -> bool {
        ObjectIdentity::of(pod)
            .version
            .parse()
            .is_ok_and(|number: u64| Some(number) <= resource_version(&self.pod))
    }

    pub(super) fn on_status_reported(&mut self, response: Result<String>, now: Timestamp) {
        self.status_in_flight = false;
        let has_changed =
            response.and_then(|response| self.handle_patch_response(&response)).unwrap_or_else(|error| {
                // NotFound is not logged, because the watch will report the deletion.
                if !error.is_not_found() && !kube_ctrl_informer::outage::is_unavailable(&error) {
                    tracing::warn!(pod = %pod_ref(&self.pod), %error, "failed to update the pod status");
                }
                false
            });
        // Delay the next attempt, or a patch that changes nothing would be resent in a hot loop.
        self.report_after = (!has_changed).then(|| now + RETRY_DELAY);
    }

    /// Applies a patch response, and returns whether the pod's resourceVersion changed since the patch was sent.
    fn handle_patch_response(&mut self, response: &str) -> Result<bool> {
        if !self.has_observed_version(response) {
            let pod = decode_pod(response)
                .map_err(|error| Error::Failed(format!("cannot read the pod: {error}")))?;
            self.apply_patch_response(pod);
        }
        let stored = self.api_pod.status.as_ref().map(NewerStatusFields::of).unwrap_or_default();
        self.memory.dropped_fields.add_missing(self.reported_newer_fields, stored);
        Ok(ObjectIdentity::of(response).version != self.report_base_version.as_deref().unwrap_or_default())
    }
}
