//! The events of a pod that do not belong to one operation: its termination, resizes and backoffs.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};
use serde_json::{Map, Value, json};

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

pub(super) fn record_resize(events: &KubeletEventRecorder, pod: &TrackedPod, event: ResizeEvent) {
    use PendingResizeReason::{Deferred, Infeasible};

    let (reason, title, error) = match event {
        ResizeEvent::Pending(PendingResize { reason: Deferred, message }) => {
            ("ResizeDeferred", "Deferred", Some(message))
        }
        ResizeEvent::Pending(PendingResize { reason: Infeasible, message }) => {
            ("ResizeInfeasible", "Infeasible", Some(message))
        }
        ResizeEvent::Started => ("ResizeStarted", "started", None),
        ResizeEvent::Failed(error) => ("ResizeError", "error", Some(error)),
        ResizeEvent::Completed => ("ResizeCompleted", "completed", None),
    };

    let level = if error.is_some() { Level::Warning } else { Level::Normal };
    let details = resize_details(pod.current(), pod.containers(), error.as_deref());
    events.pod(pod.current(), None, level, reason, format!("Pod resize {title}: {details}"));
}

/// Formats the resources of a pod's containers as in upstream's resize events.
fn resize_details(pod: &Pod, containers: &[PodContainer], error: Option<&str>) -> Value {
    let list = |kinds: &[ContainerKind]| -> Vec<Value> {
        let chosen = containers.iter().filter(|c| kinds.contains(&c.kind));
        let resources =
            |c: &PodContainer| -> ResourceRequirements { c.spec.resources.clone().unwrap_or_default() };
        chosen.map(|c| json!({"name": c.name(), "resources": resources(c)})).collect()
    };
    let lists = [
        ("initContainers", list(&[ContainerKind::Init, ContainerKind::Sidecar])),
        ("containers", list(&[ContainerKind::App])),
    ];
    let lists = lists.into_iter().filter(|(_, list)| !list.is_empty());
    let mut details: Map<String, Value> = lists.map(|(name, list)| (name.to_owned(), list.into())).collect();
    details.insert("generation".to_owned(), pod.metadata.generation.into());
    details.extend(error.map(|error| ("error".to_owned(), error.into())));
    details.into()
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
            let name = container.name();
            let Some((since, backoff)) = current_backoff(input, container) else { continue };
            if self.periods.insert(name.to_owned(), since) == Some(since) {
                continue;
            }

            let emit = |level, reason, message| events.pod(input.pod, Some(name), level, reason, message);
            match backoff {
                ContainerBackoff::CrashLoop => {
                    let pod = full_name(&pod_ref(input.pod));
                    emit(
                        Level::Warning,
                        "BackOff",
                        format!("Back-off restarting failed container {name} in pod {pod}"),
                    );
                }
                ContainerBackoff::ImagePull(pull) => {
                    emit(Level::Normal, "BackOff", pull.message());
                    emit(Level::Warning, "Failed", format!("Error: {}", ImagePullBackoff::REASON));
                }
            }
        }
    }
}

enum ContainerBackoff<'a> {
    CrashLoop,
    ImagePull(&'a ImagePullBackoff),
}

/// Returns the backoff that a container is in, and when it began.
fn current_backoff<'a>(
    input: &PodSyncInput<'a>,
    container: &PodContainer,
) -> Option<(Timestamp, ContainerBackoff<'a>)> {
    let exited = input.observed.latest(container.name()).filter(|c| c.state == ContainerState::Exited);
    if let Some(exited) = exited.filter(|c| is_in_crash_loop(input, container, c)) {
        return Some((exited.finished_at.unwrap_or(exited.created_at), ContainerBackoff::CrashLoop));
    }

    let pull = input.state.containers.start_failures.get(container.name())?.reported_backoff(input.now)?;
    Some((pull.from, ContainerBackoff::ImagePull(pull)))
}
