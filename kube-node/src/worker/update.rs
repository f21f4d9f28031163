//! The messages from the dispatcher to a pod worker.

use jiff::Timestamp;

use crate::pod::{resize::PendingResize, stored::CompressiblePod, termination::PodTermination};

/// The latest state of a pod in the API server.
#[derive(Debug, Clone)]
pub(crate) enum ApiPodState {
    /// The pod exists, with this latest Pod object.
    Pod(CompressiblePod),
    /// The pod was deleted, as observed at this time.
    Deleted(Timestamp),
}

/// An update that the kubelet sends to a pod worker.
#[derive(Debug, Clone)]
pub(crate) struct PodUpdate {
    /// The pod, with the resources that are allocated to it.
    pub(crate) state: ApiPodState,
    /// Why a requested resize is deferred or infeasible.
    pub(crate) resize_refusal: Option<PendingResize>,
    /// Why the kubelet terminates the pod, if it does.
    pub(crate) termination: Option<PodTermination>,
    /// The end of the pod's grace period, while it is suspended for a node shutdown.
    pub(crate) suspension_deadline: Option<Timestamp>,
}

impl From<ApiPodState> for PodUpdate {
    fn from(latest: ApiPodState) -> Self {
        Self { state: latest, resize_refusal: None, termination: None, suspension_deadline: None }
    }
}
