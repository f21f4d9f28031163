//! Selects the pods that the pod garbage collector deletes.

use super::PodGcReconcileInput;
use crate::objects::nodes;
use crate::objects::pods::{self, Pod};
use crate::runner::{Action, Delete, Plan, Target, patch_pod_status};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;

const OUT_OF_SERVICE_TAINT: &str = "node.kubernetes.io/out-of-service";

/// The reason why a pod is garbage-collected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PodGcReason {
    /// The pod has succeeded or failed, and there are too many such pods.
    Terminated,
    /// The pod is terminating on a node that is out of service.
    OutOfService,
    /// The pod is bound to a node that does not exist.
    Orphaned,
    /// The pod is terminating, and was never bound to a node.
    Unscheduled,
}

impl PodGcReason {
    /// Returns upstream's value for the `reason` metric label.
    pub(super) fn metric_label(self) -> &'static str {
        match self {
            Self::Terminated => "terminated",
            Self::OutOfService => "out-of-service",
            Self::Orphaned => "orphaned",
            Self::Unscheduled => "unscheduled",
        }
    }
}

/// Plans the deletions of one garbage collection run.
pub(super) fn plan(view: &PodGcReconcileInput, now: Timestamp) -> Plan {
    let deletions: Vec<Action> =
        pods_to_delete(view).into_iter().map(|(pod, reason)| force_delete(pod, reason, now)).collect();
    if deletions.is_empty() {
        return Plan::nothing();
    }

    // Run the deletions independently, so that one failure does not block the others.
    Plan::of(vec![Action::Together(deletions)])
}

/// Returns the pods to delete, each with the reason.
pub(super) fn pods_to_delete(view: &PodGcReconcileInput) -> Vec<(&Pod, PodGcReason)> {
    let mut to_delete: Vec<_> =
        excess_terminated_pods(view).into_iter().map(|pod| (pod, PodGcReason::Terminated)).collect();

    for pod in &view.pods {
        if let Some(reason) = stranded_reason(view, pod) {
            to_delete.push((pod.as_ref(), reason));
        }
    }
    to_delete
}

/// Whether a node has the `out-of-service` taint and is not ready.
pub(super) fn is_out_of_service(node: &Node) -> bool {
    !nodes::is_ready(node) && nodes::taints(node).iter().any(|taint| taint.key == OUT_OF_SERVICE_TAINT)
}

/// Returns why a pod has no kubelet to finish it, if that is the case.
fn stranded_reason(view: &PodGcReconcileInput, pod: &Pod) -> Option<PodGcReason> {
    let node = pods::node_name(pod);
    let is_terminating = pods::is_terminating(pod);

    if is_terminating && view.out_of_service.contains(node) {
        Some(PodGcReason::OutOfService)
    } else if view.deleted_nodes.contains(node) {
        Some(PodGcReason::Orphaned)
    } else if is_terminating && node.is_empty() {
        Some(PodGcReason::Unscheduled)
    } else {
        None
    }
}

/// Returns the terminated pods beyond the threshold: evicted pods first, then the oldest.
fn excess_terminated_pods(view: &PodGcReconcileInput) -> Vec<&Pod> {
    let Some(threshold) = view.threshold else { return Vec::new() };

    let mut terminated: Vec<&Pod> = view
        .pods
        .iter()
        .map(|pod| pod.as_ref())
        .filter(|pod| pods::is_terminal(pod) && !pods::is_terminating(pod))
        .collect();
    let surplus = terminated.len().saturating_sub(threshold.get());
    if surplus == 0 {
        return Vec::new();
    }

    terminated.sort_by_key(|pod| {
        let is_evicted = pod.status.as_ref().and_then(|status| status.reason.as_deref()) == Some("Evicted");
        let created = pod.metadata.creation_timestamp.as_ref().map(|time| time.0);
        (!is_evicted, created, pod.metadata.name.clone())
    });
    terminated.truncate(surplus);
    terminated
}

/// Force-deletes a pod. A non-terminal pod is first marked `Failed`, since no kubelet will report that.
fn force_delete(pod: &Pod, reason: PodGcReason, now: Timestamp) -> Action {
    let delete = Action::from(Delete { grace: Some(0), ..Delete::of(Target::of(pod)) });
    if pods::is_terminal(pod) {
        return delete;
    }

    // The condition lets a Job's pod failure policy tell the loss of a node from a failure of the pod.
    let condition = if reason == PodGcReason::Orphaned {
        Some(pods::disruption_target_condition("DeletionByPodGC", "PodGC: node no longer exists", now))
    } else {
        None
    };
    Action::InOrder(vec![patch_pod_status(pod, condition, Some("Failed")), delete])
}
