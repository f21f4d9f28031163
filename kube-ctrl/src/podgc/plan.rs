//! Which pods go.

use super::View;
use crate::pods::{self, Pod};
use crate::runner::{Action, Delete, Plan, Target};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PodCondition};
use std::sync::Arc;

const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// Whether an administrator has given up a node that is indeed not ready.
pub(super) fn is_out_of_service(node: &Node) -> bool {
    let tainted = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    let conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let ready =
        conditions.into_iter().any(|condition| condition.type_ == "Ready" && condition.status == "True");
    !ready && tainted.into_iter().any(|taint| taint.key == OUT_OF_SERVICE)
}

pub(super) fn plan(view: &View, now: Timestamp) -> Plan {
    let lost = || pods::disruption("DeletionByPodGC", "PodGC: node no longer exists", now);
    let remove = |(pod, why): &(Arc<Pod>, Why)| remove(pod, (*why == Why::Orphaned).then(lost));
    let actions: Vec<Action> = doomed(view).iter().map(remove).collect();
    // One pod that cannot be deleted must not keep the others.
    Plan::of(if actions.is_empty() { actions } else { vec![Action::Together(actions)] })
}

/// Why a pod goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Why {
    Ended,
    OutOfService,
    Orphaned,
    Unscheduled,
}

impl Why {
    /// Upstream's word in metrics.
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Ended => "terminated",
            Self::OutOfService => "out-of-service",
            Self::Orphaned => "orphaned",
            Self::Unscheduled => "unscheduled",
        }
    }
}

/// The pods that go.
pub(super) fn doomed(view: &View) -> Vec<(Arc<Pod>, Why)> {
    let why = |pod: &Arc<Pod>| match (pods::node(pod), pods::is_terminating(pod)) {
        (node, true) if view.out_of_service.contains(node) => Some(Why::OutOfService),
        (node, _) if view.gone.contains(node) => Some(Why::Orphaned),
        ("", true) => Some(Why::Unscheduled),
        _ => None,
    };
    let lost = view.pods.iter().filter_map(|pod| Some((pod.clone(), why(pod)?)));
    surplus(view).into_iter().map(|pod| (pod, Why::Ended)).chain(lost).collect()
}

/// The oldest ended pods beyond the threshold, evicted ones before others.
fn surplus(view: &View) -> Vec<Arc<Pod>> {
    let mut ended: Vec<Arc<Pod>> = view
        .pods
        .iter()
        .filter(|pod| pods::is_terminal(pod) && !pods::is_terminating(pod))
        .cloned()
        .collect();
    if view.threshold == 0 || ended.len() <= view.threshold {
        return Vec::new();
    }
    let surplus = ended.len() - view.threshold;
    ended.sort_by_key(|pod| {
        let evicted = pod.status.as_ref().and_then(|status| status.reason.as_deref()) == Some("Evicted");
        let created = pod.metadata.creation_timestamp.as_ref().map(|time| time.0);
        (!evicted, created, pod.metadata.name.clone())
    });
    ended.truncate(surplus);
    ended
}

/// Marks a pod as failed, as it will never report that itself, and deletes it without grace.
fn remove(pod: &Arc<Pod>, condition: Option<PodCondition>) -> Action {
    let delete: Action = Delete { grace: Some(0), ..Delete::of(Target::of(pod.as_ref())) }.into();
    if pods::is_terminal(pod) {
        return delete;
    }
    Action::InOrder(vec![pods::tell(pod, condition, Some("Failed")), delete])
}
