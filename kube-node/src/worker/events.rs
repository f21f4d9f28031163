//! The events of a pod that do not belong to one operation: its termination, resizes and backoffs.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};
use serde::Serialize;
use serde_json::json;

use super::tracked_pod::TrackedPod;
use crate::{
    pod::{
        plan::{PodSyncInput, is_in_crash_loop},
        resize::{PendingResize, PendingResizeReason},
        spec::{ContainerKind, PodContainer, full_name, pod_ref},
        start_failure::ImagePullBackoff,
        termination::TerminationReason,
        worker_state::ResizeEvent,
    },
    seam::ContainerState,
    state::events::{KubeletEventRecorder, Level},
};

/// Records that the kubelet terminates a pod. A node shutdown has only the node's event.
pub(super) fn record_termination(
    events: &KubeletEventRecorder,
    pod: &Pod,
    reason: TerminationReason,
    message: &str,
) {
    let level = match reason {
        TerminationReason::NodeShutdown => return,
        TerminationReason::DeadlineExceeded => Level::Normal,
        TerminationReason::Evicted | TerminationReason::Rejected(_) => Level::Warning,
    };
    events.pod(pod, None, level, reason.as_str(), message.to_owned());
}

/// Records the progress of an in-place resize. A resize that is pending or has failed gets a warning.
pub(super) fn record_resize(events: &KubeletEventRecorder, pod: &TrackedPod, event: ResizeEvent) {
    use PendingResizeReason::{Deferred, Infeasible};

    let (reason, outcome) = match &event {
        ResizeEvent::Pending(PendingResize { reason: Deferred, .. }) => ("ResizeDeferred", "Deferred"),
        ResizeEvent::Pending(PendingResize { reason: Infeasible, .. }) => ("ResizeInfeasible", "Infeasible"),
        ResizeEvent::Started => ("ResizeStarted", "started"),
        ResizeEvent::Failed(_) => ("ResizeError", "error"),
        ResizeEvent::Completed => ("ResizeCompleted", "completed"),
    };
    let error = match event {
        ResizeEvent::Pending(PendingResize { message, .. }) | ResizeEvent::Failed(message) => Some(message),
        ResizeEvent::Started | ResizeEvent::Completed => None,
    };

    let level = if error.is_some() { Level::Warning } else { Level::Normal };
    let details = ResizeDetails {
        init_containers: container_resources(pod, &[ContainerKind::Init, ContainerKind::Sidecar]),
        containers: container_resources(pod, &[ContainerKind::App]),
        generation: pod.current().metadata.generation,
        error,
    };
    events.pod(pod.current(), None, level, reason, format!("Pod resize {outcome}: {}", json!(details)));
}

/// The JSON in the message of upstream's resize events.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ResizeDetails<'a> {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    init_containers: Vec<ContainerResources<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    containers: Vec<ContainerResources<'a>>,
    generation: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

#[derive(Serialize)]
struct ContainerResources<'a> {
    name: &'a str,
    resources: ResourceRequirements,
}

/// Lists the name and resources of each container of these kinds.
fn container_resources<'a>(pod: &'a TrackedPod, kinds: &[ContainerKind]) -> Vec<ContainerResources<'a>> {
    pod.containers()
        .iter()
        .filter(|container| kinds.contains(&container.kind))
        .map(|container| ContainerResources {
            name: container.name(),
            resources: container.spec.resources.clone().unwrap_or_default(),
        })
        .collect()
}

/// Records one `BackOff` event for each backoff period of each container.
#[derive(Default)]
pub(super) struct BackoffEvents {
    /// The start of the last period that has its event, by container name.
    periods: BTreeMap<String, Timestamp>,
}

impl BackoffEvents {
    pub(super) fn record(&mut self, events: &KubeletEventRecorder, input: &PodSyncInput<'_>) {
        for container in input.containers {
            let Some((since, backoff)) = current_backoff(input, container) else { continue };

            // Every sync during one period finds the same backoff.
            let previous = self.periods.insert(container.name().to_owned(), since);
            if previous != Some(since) {
                record_backoff(events, input.pod, container.name(), &backoff);
            }
        }
    }
}

enum ContainerBackoff<'a> {
    CrashLoop,
    ImagePull(&'a ImagePullBackoff),
}

/// Returns when the backoff that a container is in began, and its kind.
fn current_backoff<'a>(
    input: &PodSyncInput<'a>,
    container: &PodContainer,
) -> Option<(Timestamp, ContainerBackoff<'a>)> {
    if let Some(latest) = input.observed.latest(container.name())
        && latest.state == ContainerState::Exited
        && is_in_crash_loop(input, container, latest)
    {
        return Some((latest.finished_at.unwrap_or(latest.created_at), ContainerBackoff::CrashLoop));
    }

    let failure = input.state.containers.start_failures.get(container.name())?;
    let pull = failure.reported_backoff(input.now)?;
    Some((pull.from, ContainerBackoff::ImagePull(pull)))
}

fn record_backoff(events: &KubeletEventRecorder, pod: &Pod, name: &str, backoff: &ContainerBackoff<'_>) {
    match backoff {
        ContainerBackoff::CrashLoop => {
            let pod_name = full_name(&pod_ref(pod));
            let message = format!("Back-off restarting failed container {name} in pod {pod_name}");
            events.pod(pod, Some(name), Level::Warning, "BackOff", message);
        }
        ContainerBackoff::ImagePull(pull) => {
            events.pod(pod, Some(name), Level::Normal, "BackOff", pull.message());
            let message = format!("Error: {}", ImagePullBackoff::REASON);
            events.pod(pod, Some(name), Level::Warning, "Failed", message);
        }
    }
}
