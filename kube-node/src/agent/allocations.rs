//! Tracks the resources allocated to pods. A pod keeps the resources it was admitted with until an in-place
//! resize fits on the node.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

use crate::pod::{
    quantity,
    resize::{
        PendingResize, PodResourceAllocation, differs_from_allocation, initial_allocation, with_allocation,
    },
    resources::{QosClass, pod_request, qos_class},
    uid::{PodUid, uid_of},
};

/// The allocated resources of each pod.
#[derive(Debug, Default)]
pub(super) struct PodResourceAllocations(BTreeMap<PodUid, PodAllocation>);

#[derive(Debug)]
struct PodAllocation {
    resources: PodResourceAllocation,
    pending: Option<QueuedResize>,
}

/// A resize that admission has not accepted yet.
#[derive(Debug)]
struct QueuedResize {
    /// `None` if the resize is only held back, and admission has not evaluated it yet.
    refusal: Option<PendingResize>,
    /// When the resize was first refused or held back.
    since: Timestamp,
}

/// Upstream's order for retrying pending resizes: the least rank goes first. Fields are compared from top to
/// bottom.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RetryRank {
    increases_requests: bool,
    priority: Reverse<i32>,
    is_below_guaranteed: bool,
    is_new: bool,
    pending_since: Option<Timestamp>,
}

impl PodResourceAllocations {
    /// Records a pod's allocation unless the pod is already tracked.
    pub(super) fn track(&mut self, pod: &Pod) {
        self.0
            .entry(PodUid::of(pod))
            .or_insert_with(|| PodAllocation { resources: initial_allocation(pod), pending: None });
    }

    pub(super) fn remove(&mut self, uid: &str) {
        self.0.remove(uid);
    }

    /// Returns whether any pod has a pending resize.
    pub(super) fn has_pending_resizes(&self) -> bool {
        self.0.values().any(|allocation| allocation.pending.is_some())
    }

    /// Returns whether this pod has a pending resize. A pod without one has exactly the resources in its spec
    /// allocated.
    pub(super) fn is_resize_pending(&self, uid: &str) -> bool {
        self.pending(uid).is_some()
    }

    /// Returns whether the pod's desired resources differ from its allocated resources.
    pub(super) fn needs_resize(&self, pod: &Pod) -> bool {
        self.0.get(uid_of(pod)).is_some_and(|allocation| differs_from_allocation(pod, &allocation.resources))
    }

    /// Returns the pod with its desired resources replaced by its allocated resources.
    pub(super) fn with_allocated_resources(&self, pod: &Arc<Pod>) -> Arc<Pod> {
        match self.0.get(uid_of(pod)) {
            Some(allocation) if differs_from_allocation(pod, &allocation.resources) => {
                Arc::new(with_allocation(pod, &allocation.resources))
            }
            _ => Arc::clone(pod),
        }
    }

    /// Returns why admission has refused the pod's resize, if it has.
    pub(super) fn refusal(&self, pod: &Pod) -> Option<PendingResize> {
        self.pending(uid_of(pod))?.refusal.clone()
    }

    /// Makes a resize pending without admission, unless it is pending already. `reported` is the refusal in
    /// the pod's status.
    pub(super) fn hold_resize(&mut self, pod: &Pod, reported: Option<PendingResize>, now: Timestamp) {
        if let Some(allocation) = self.0.get_mut(uid_of(pod))
            && allocation.pending.is_none()
        {
            allocation.pending = Some(QueuedResize { refusal: reported, since: now });
        }
    }

    /// Makes the pod's desired resources its allocated resources. Returns whether the decision changed, which it
    /// has for any tracked pod.
    pub(super) fn accept_resize(&mut self, pod: &Pod) -> bool {
        let Some(allocation) = self.0.get_mut(uid_of(pod)) else { return false };
        let desired = Pod { status: None, ..pod.clone() };
        *allocation = PodAllocation { resources: initial_allocation(&desired), pending: None };
        true
    }

    /// Records that admission has refused a resize, and returns whether the decision changed.
    pub(super) fn refuse_resize(&mut self, pod: &Pod, refusal: PendingResize, now: Timestamp) -> bool {
        let Some(allocation) = self.0.get_mut(uid_of(pod)) else { return false };

        // A resize that is refused again keeps its place in the retry order.
        let previous = allocation.pending.as_ref();
        let since = previous.map_or(now, |previous| previous.since);
        let has_changed = previous.is_none_or(|previous| previous.refusal.as_ref() != Some(&refusal));
        allocation.pending = Some(QueuedResize { refusal: Some(refusal), since });
        has_changed
    }

    /// Sorts pods in the order in which their pending resizes are retried.
    pub(super) fn sort_pending(&self, pods: &mut [Arc<Pod>]) {
        pods.sort_by_cached_key(|pod| self.retry_rank(pod));
    }

    fn pending(&self, uid: &str) -> Option<&QueuedResize> {
        self.0.get(uid)?.pending.as_ref()
    }

    fn retry_rank(&self, pod: &Arc<Pod>) -> RetryRank {
        let allocated = self.with_allocated_resources(pod);
        let pending_since = self.pending(uid_of(pod)).map(|pending| pending.since);
        RetryRank {
            increases_requests: increases_requests(pod, &allocated),
            priority: Reverse(pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or(0)),
            is_below_guaranteed: qos_class(pod) != QosClass::Guaranteed,
            is_new: pending_since.is_none(),
            pending_since,
        }
    }
}

fn increases_requests(desired: &Pod, allocated: &Pod) -> bool {
    pod_request(desired, "cpu", quantity::millis) > pod_request(allocated, "cpu", quantity::millis)
        || pod_request(desired, "memory", quantity::value) > pod_request(allocated, "memory", quantity::value)
}
