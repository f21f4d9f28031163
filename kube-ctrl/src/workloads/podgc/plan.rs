//! Selects the pods that the pod garbage collector deletes.

use super::PodGcReconcileInput;
use crate::objects::pods::{self, Pod};
use crate::runner::{Action, Delete, Plan, Target, patch_pod_status};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PodCondition};
use std::sync::Arc;

const OUT_OF_SERVICE_TAINT: &str = "node.kubernetes.io/out-of-service";

/// Whether a node has the `out-of-service` taint and is not ready.
pub(super) fn is_out_of_service(node: &Node) -> bool {
    let tainted = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    let conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let ready =
        conditions.into_iter().any(|condition| condition.type_ == "Ready" && condition.status == "True");
    !ready && tainted.into_iter().any(|taint| taint.key == OUT_OF_SERVICE_TAINT)
}

pub(super) fn plan(view: &PodGcReconcileInput, now: Timestamp) -> Plan {
    let orphaned_condition =
        || pods::disruption_target_condition("DeletionByPodGC", "PodGC: node no longer exists", now);
    let remove = |(pod, reason): &(Arc<Pod>, PodGcReason)| {
        force_delete(pod, (*reason == PodGcReason::Orphaned).then(orphaned_condition))
    };
    let actions: Vec<Action> = pods_to_delete(view).iter().map(remove).collect();
    // Run the deletions independently, so that one failure does not block the others.
    Plan::of(if actions.is_empty() { actions } else { vec![Action::Together(actions)] })
}

/// The reason why a pod is garbage-collected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PodGcReason {
    Terminated,
    OutOfService,
    Orphaned,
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

/// Returns the pods to delete, each with the reason.
pub(super) fn pods_to_delete(view: &PodGcReconcileInput) -> Vec<(Arc<Pod>, PodGcReason)> {
    let reason = |pod: &Arc<Pod>| match (pods::node_name(pod), pods::is_terminating(pod)) {
        (node, true) if view.out_of_service.contains(node) => Some(PodGcReason::OutOfService),
        (node, _) if view.deleted_nodes.contains(node) => Some(PodGcReason::Orphaned),
        ("", true) => Some(PodGcReason::Unscheduled),
        _ => None,
    };
    let stranded = view.pods.iter().filter_map(|pod| Some((pod.clone(), reason(pod)?)));
    excess_terminated_pods(view)
        .into_iter()
        .map(|pod| (pod, PodGcReason::Terminated))
        .chain(stranded)
        .collect()
}

/// Returns the terminated pods beyond the threshold: evicted pods first, then the oldest.
fn excess_terminated_pods(view: &PodGcReconcileInput) -> Vec<Arc<Pod>> {
    let mut terminated: Vec<Arc<Pod>> = view
        .pods
        .iter()
        .filter(|pod| pods::is_terminal(pod) && !pods::is_terminating(pod))
        .cloned()
        .collect();
    if view.threshold == 0 || terminated.len() <= view.threshold {
        return Vec::new();
    }
    let surplus = terminated.len() - view.threshold;
    terminated.sort_by_key(|pod| {
        let evicted = pod.status.as_ref().and_then(|status| status.reason.as_deref()) == Some("Evicted");
        let created = pod.metadata.creation_timestamp.as_ref().map(|time| time.0);
        (!evicted, created, pod.metadata.name.clone())
    });
    terminated.truncate(surplus);
    terminated
}

/// Force-deletes a pod. A non-terminal pod is first marked `Failed`, since no kubelet will report that.
fn force_delete(pod: &Arc<Pod>, condition: Option<PodCondition>) -> Action {
    let delete: Action = Delete { grace: Some(0), ..Delete::of(Target::of(pod.as_ref())) }.into();
    if pods::is_terminal(pod) {
        return delete;
    }
    Action::InOrder(vec![patch_pod_status(pod, condition, Some("Failed")), delete])
}
