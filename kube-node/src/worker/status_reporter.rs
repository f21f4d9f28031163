//! Decides when a pod's status is sent to the API server. Does no I/O.

use http::StatusCode;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PodStatus;
use kube_ctrl_informer::ObjectIdentity;
use serde_json::Value;

use super::{RETRY_DELAY, tracked_pod::TrackedPod};
use crate::{
    Error,
    pod::{
        mirror::is_static,
        phase::has_terminal_phase,
        plan::{DesiredPodState, PodAction, PodSyncInput},
        status::{NewerStatusFields, patch::status_patch},
    },
    seam::ContainerState,
};

/// How long status updates are held back while a pod starts or stops. If it finishes in that time, watchers
/// see one update instead of two.
const COALESCE_WINDOW: SignedDuration = SignedDuration::from_millis(500);

/// The number of refused patches in a row after which a terminated pod is deleted without its final status.
const MAX_REFUSALS_BEFORE_DELETION: u32 = 3;

/// The next step for a pod's status.
#[derive(Debug, PartialEq)]
pub(super) enum StatusStep {
    /// The API server has the status, or has no object to keep it in.
    Done,
    /// An earlier patch is in flight, or the retry of one is not due yet.
    Wait,
    Send {
        patch: Value,
        is_terminal: bool,
    },
}

/// A status patch that has no response yet.
#[derive(Default)]
struct SentPatch {
    /// The pod's resourceVersion when the patch was sent.
    base_version: String,
    newer_fields: NewerStatusFields,
}

/// Sends one status patch at a time, and holds back those of a pod that is starting or stopping.
#[derive(Default)]
pub(super) struct StatusReporter {
    in_flight: Option<SentPatch>,
    /// The earliest time for the next patch, after one that failed or changed nothing.
    retry_at: Option<Timestamp>,
    /// The number of patches that the API server has refused since it last accepted one.
    refusals: u32,
    /// When the pod was created or deleted, for as long as no status has been computed for that change.
    held_since: Option<Timestamp>,
    /// The API server's minor version at the last sync.
    server_minor: Option<u32>,
}

impl StatusReporter {
    /// Starts to hold back updates, for a pod that has just been created or deleted.
    pub(super) fn hold(&mut self, now: Timestamp) {
        self.held_since = Some(now);
    }

    /// Returns until when updates are held back, because the pod's startup or termination is proceeding normally.
    pub(super) fn held_until(
        &self,
        input: &PodSyncInput<'_>,
        desired: DesiredPodState,
        planned: &[PodAction],
    ) -> Option<Timestamp> {
        let until = self.held_since?.checked_add(COALESCE_WINDOW).ok()?;
        if input.now >= until {
            return None;
        }

        // The status has to record how the containers of an evicted pod ended before they are removed.
        if input.is_evicted() {
            return None;
        }

        // An idle pod has no further update to wait for. Its deletion does not count as work, because that
        // itself waits for the status.
        let is_busy =
            planned.iter().any(|action| *action != PodAction::DeletePod) || !input.state.operations.is_idle();
        if !is_busy {
            return None;
        }

        // A container that exits while its pod is starting is reported at once.
        let containers = input.observed.containers();
        if desired == DesiredPodState::Run
            && containers.iter().any(|status| status.state == ContainerState::Exited)
        {
            return None;
        }
        Some(until)
    }

    pub(super) fn retry_at(&self) -> Option<Timestamp> {
        self.retry_at
    }

    pub(super) fn end_retry_delay(&mut self) {
        self.retry_at = None;
    }

    /// Records the API server's minor version, and returns whether it has changed.
    pub(super) fn set_server_minor(&mut self, minor: Option<u32>) -> bool {
        std::mem::replace(&mut self.server_minor, minor) != minor
    }

    /// Returns the next step for a freshly computed status. A patch counts as in flight from now on.
    pub(super) fn next_step(&mut self, pod: &TrackedPod, now: Timestamp) -> StatusStep {
        self.held_since = None;
        if self.in_flight.is_some() {
            return StatusStep::Wait;
        }

        // A static pod without a mirror pod has no object to patch, and its name may belong to another pod.
        let version = &pod.current().metadata.resource_version;
        let lacks_mirror = is_static(pod.current()) && version.is_none();
        if lacks_mirror || pod.deleted_at().is_some() || pod.is_fully_reported() {
            return StatusStep::Done;
        }

        let empty = PodStatus::default();
        let reported = pod.reported().status.as_ref().unwrap_or(&empty);
        let status = pod.current().status.as_ref().unwrap_or(&empty);
        let Some(patch) = status_patch(reported, status) else { return StatusStep::Done };
        if self.retry_at.is_some_and(|at| at > now) {
            return StatusStep::Wait;
        }

        let base_version = version.clone().unwrap_or_default();
        self.in_flight = Some(SentPatch { base_version, newer_fields: NewerStatusFields::of(status) });
        StatusStep::Send { patch, is_terminal: has_terminal_phase(status) }
    }

    /// Records the response to the patch, which `pod` already reflects. Adds the fields that the API server did
    /// not store to `dropped`.
    pub(super) fn record_response(
        &mut self,
        response: &str,
        pod: &TrackedPod,
        dropped: &mut NewerStatusFields,
        now: Timestamp,
    ) {
        self.refusals = 0;
        let sent = self.in_flight.take().unwrap_or_default();
        let stored = pod.reported().status.as_ref().map(NewerStatusFields::of).unwrap_or_default();
        dropped.add_missing(sent.newer_fields, stored);

        // Delay the next attempt, or a patch that changes nothing would be resent in a hot loop.
        let is_unchanged = ObjectIdentity::of(response).version == sent.base_version;
        self.retry_at = if is_unchanged { Some(now + RETRY_DELAY) } else { None };
    }

    /// Records that the patch has failed, and delays the next one.
    pub(super) fn record_failure(&mut self, error: &Error, now: Timestamp) {
        self.in_flight = None;
        if is_refusal(error) {
            self.refusals = self.refusals.saturating_add(1);
        }
        self.retry_at = Some(now + RETRY_DELAY);
    }

    /// Returns whether the API server keeps refusing the status, as for a pod that is too large or a full store. Only
    /// deleting the pod may end that.
    pub(super) fn is_refused(&self) -> bool {
        self.in_flight.is_none() && self.refusals >= MAX_REFUSALS_BEFORE_DELETION
    }
}

/// Returns whether the API server has refused a patch, rather than failed to handle it. In a 5xx response, only
/// the server's message tells a full store or a large object from an outage.
fn is_refusal(error: &Error) -> bool {
    const STORE_LIMITS: [&str; 3] = ["store is full", "database space exceeded", "too large"];

    let Error::Api(error) = error else { return false };
    let kube::Error::Api(status) = &**error else { return false };
    let Ok(code) = StatusCode::from_u16(status.code) else { return false };
    match code {
        StatusCode::BAD_REQUEST
        | StatusCode::FORBIDDEN
        | StatusCode::PAYLOAD_TOO_LARGE
        | StatusCode::UNPROCESSABLE_ENTITY => true,
        StatusCode::INTERNAL_SERVER_ERROR | StatusCode::SERVICE_UNAVAILABLE => {
            STORE_LIMITS.iter().any(|text| status.message.contains(*text))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::worker::tracked_pod::tests::{pod, running};

    const NOW: Timestamp = Timestamp::UNIX_EPOCH;

    fn unreported() -> TrackedPod {
        let mut tracked = TrackedPod::new(pod(1, "web"));
        tracked.set_status(running());
        tracked
    }

    fn send() -> StatusStep {
        StatusStep::Send { patch: json!({"phase": "Running"}), is_terminal: false }
    }

    #[test]
    fn status_patches_go_one_at_a_time_and_are_retried_after_a_delay() {
        let mut reporter = StatusReporter::default();
        assert_eq!(reporter.next_step(&unreported(), NOW), send());
        assert_eq!(reporter.next_step(&unreported(), NOW), StatusStep::Wait);

        reporter.record_failure(&Error::Deadline("patch".to_owned()), NOW);
        assert_eq!(reporter.next_step(&unreported(), NOW), StatusStep::Wait);
        assert_eq!(reporter.next_step(&unreported(), NOW + RETRY_DELAY), send());
    }

    #[test]
    fn status_patch_that_changed_nothing_delays_the_next() {
        for (version, expected) in [(1, StatusStep::Wait), (2, send())] {
            let mut reporter = StatusReporter::default();
            reporter.next_step(&unreported(), NOW);

            let response = serde_json::to_string(&*pod(version, "web")).unwrap();
            reporter.record_response(&response, &unreported(), &mut NewerStatusFields::default(), NOW);
            assert_eq!(reporter.next_step(&unreported(), NOW), expected);
        }
    }

    #[test]
    fn deleted_pod_gets_no_status_patch() {
        let mut pod = unreported();
        pod.mark_deleted(NOW);
        assert_eq!(StatusReporter::default().next_step(&pod, NOW), StatusStep::Done);
    }

    #[test]
    fn api_outage_does_not_count_as_refused_status() {
        let api = |code, message: &str| {
            let status = kube::core::Status::failure(message, "Some").with_code(code);
            Error::from(kube::Error::Api(Box::new(status)))
        };
        for (error, expected) in [
            (Error::from(kube::Error::Service("connection refused".into())), false),
            (Error::Deadline("patch".to_owned()), false),
            (api(503, "no leader"), false),
            (api(504, "timeout"), false),
            (api(429, "too many requests"), false),
            (api(503, "the cluster's store is full"), true),
            (api(500, "etcdserver: request is too large"), true),
            (api(403, "denied"), true),
            (api(422, "invalid"), true),
        ] {
            let mut reporter = StatusReporter::default();
            for _ in 0..MAX_REFUSALS_BEFORE_DELETION {
                reporter.record_failure(&error, NOW);
            }
            assert_eq!(reporter.is_refused(), expected, "{error}");
        }
    }
}
