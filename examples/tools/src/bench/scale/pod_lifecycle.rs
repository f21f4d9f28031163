//! The requests that a simulated node sends for a pod.

use super::NodeLoad;
use super::objects::ContainerState::{self, Completed, Creating, Running};
use super::objects::PartialObject;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PodRequest {
    Token,
    /// Reads the pod, as a kubelet does before each status update.
    Get,
    Status(ContainerState),
    /// Sends an Event with this reason.
    Event(&'static str),
    Delete,
}

/// Returns the requests that bring a pod to its desired state. `is_new` says that the node has not written its
/// status since the node started.
pub(super) fn requests(load: NodeLoad, pod: &PartialObject, is_new: bool) -> Vec<PodRequest> {
    use PodRequest::{Delete, Event, Get, Status, Token};
    let is_job = pod.metadata.labels.wave == "job";
    let target = Status(if is_job { Completed } else { Running });
    if pod.metadata.deletion_timestamp.is_some() {
        return match load {
            NodeLoad::Kubelet if !pod.has_succeeded() => {
                vec![Event("Killing"), Get, Status(Completed), Delete]
            }
            _ => vec![Delete],
        };
    }
    match load {
        _ if pod.is_ready() || pod.has_succeeded() => Vec::new(),
        NodeLoad::Light if is_new => vec![Token, target, Event("Started")],
        NodeLoad::Light => vec![target],
        NodeLoad::Kubelet if !is_new => vec![Get, target],
        NodeLoad::Kubelet if pod.status.phase == "Running" => vec![Token, Get, target],
        NodeLoad::Kubelet => {
            let mut all = vec![Get, Status(Creating), Token];
            all.extend(["Pulled", "Created", "Started"].map(Event));
            all.extend([Get, Status(Running)]);
            all.extend(is_job.then_some([Get, target]).into_iter().flatten());
            all
        }
    }
}
