//! Admission of in-place pod resizes.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;

use super::{PodDispatcher, is_pod_terminal, uid_of};
use crate::{
    pod::{
        conditions::RESIZE_CONDITIONS,
        resize::{PendingResize, PendingResizeReason},
        stored::CompressiblePod,
    },
    resources::resource_managers::infeasible_resize,
    worker::{ApiPodState, admission::check_resize},
};

impl PodDispatcher {
    /// Returns all other non-terminal pods, with their allocated resources.
    pub(super) fn other_active_pods(&self, pod: &Pod) -> Vec<CompressiblePod> {
        let uid = uid_of(pod);
        let others = self.table.matching(|other| other.pod_ref.uid != uid && !other.is_terminal);
        let is_pending =
            |other: &CompressiblePod| self.allocations.is_resize_pending(&other.summary().pod_ref.uid);
        others
            .into_iter()
            .map(|other| if is_pending(&other) { self.allocated_pod(&other.get()) } else { other })
            .collect()
    }

    /// Returns a pod with its allocated instead of its desired resources. If they are equal, returns the pod
    /// table's entry, so that the table and the pod worker share one serialized copy.
    pub(super) fn allocated_pod(&self, pod: &Arc<Pod>) -> CompressiblePod {
        let allocated = self.allocations.with_allocated_resources(pod);
        let own = self.table.get_stored(&uid_of(pod)).filter(|_| Arc::ptr_eq(&allocated, pod));
        own.unwrap_or_else(|| CompressiblePod::new(allocated))
    }

    /// Updates a changed pod's allocation, and runs resize admission if its resources changed.
    pub(super) fn handle_resize(&mut self, pod: &Arc<Pod>) {
        if is_pod_terminal(pod) {
            self.allocations.remove(&uid_of(pod));
            if !self.context.stages.is_running(&uid_of(pod)) {
                self.context.devices.release(&uid_of(pod));
            }
            return self.retry_pending_resizes();
        }
        self.allocations.track(pod);
        if self.allocations.needs_resize(pod) && self.listing.is_some() {
            // Keep the resize pending, since the node's free capacity is unknown until the pod list is complete.
            let refusal = self.allocations.refusal(pod).unwrap_or_else(|| resize_decision_from_status(pod));
            self.allocations.record_decision(pod, Some(refusal), self.context.clock.now());
        } else if self.allocations.needs_resize(pod) {
            self.admit_resize(pod);
            // Shrinking one pod may free resources for other pending resizes.
            self.retry_pending_resizes();
        } else if self.allocations.refusal(pod).is_some() {
            // The pod's spec matches its allocated resources again, so clear any pending resize.
            self.allocations.record_decision(pod, None, self.context.clock.now());
        }
    }

    /// Retries all pending resizes, because resources may have been freed.
    pub(super) fn retry_pending_resizes(&mut self) {
        // An accepted resize may lower one resource as it raises another, and so make room for an earlier one.
        while self.allocations.has_pending_resizes() && self.retry_each_pending_resize() {}
    }

    /// Retries each pending resize once, and returns whether any was accepted.
    fn retry_each_pending_resize(&mut self) -> bool {
        let waiting = self.table.matching(|pod| self.allocations.is_resize_pending(&pod.pod_ref.uid));
        let mut waiting: Vec<_> = waiting.iter().map(CompressiblePod::get).collect();
        self.allocations.sort_pending(&mut waiting);
        for pod in &waiting {
            if self.admit_resize(pod) {
                self.notify_worker(pod);
            }
        }
        waiting.iter().any(|pod| !self.allocations.is_resize_pending(&uid_of(pod)))
    }

    fn admit_resize(&mut self, pod: &Arc<Pod>) -> bool {
        let allocated = self.allocations.with_allocated_resources(pod);
        let refusal = infeasible_resize(&self.context.config.resource_policies, pod, &allocated)
            .or_else(|| check_resize(&self.context, pod, &self.other_active_pods(pod)));
        self.allocations.record_decision(pod, refusal, self.context.clock.now())
    }

    /// Returns why a pod's resize is pending, if admission has already evaluated the resize.
    pub(super) fn pending_resize_reason(&self, pod: &Pod) -> Option<PendingResize> {
        self.allocations.refusal(pod).filter(|refusal| !refusal.message.is_empty())
    }

    /// Sends a worker its pod with the allocated resources and the resize decision.
    pub(super) fn notify_worker(&self, pod: &Arc<Pod>) {
        let Some(handle) = self.workers.get(&uid_of(pod)) else { return };
        let allocated = self.allocated_pod(pod);
        let refusal = self.pending_resize_reason(pod);
        handle.updates.send_modify(|update| {
            update.state = ApiPodState::Pod(allocated);
            update.resize_refusal = refusal;
        });
    }
}

/// Restores the resize decision from the pod's `PodResizePending` condition. Defaults to `Deferred` with an
/// empty message.
fn resize_decision_from_status(pod: &Pod) -> PendingResize {
    use PendingResizeReason::{Deferred, Infeasible};

    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let pending = conditions.find(|condition| condition.type_ == RESIZE_CONDITIONS[0]);
    let is_infeasible =
        pending.is_some_and(|condition| condition.reason.as_deref() == Some(Infeasible.as_str()));
    PendingResize {
        reason: if is_infeasible { Infeasible } else { Deferred },
        message: pending.and_then(|condition| condition.message.clone()).unwrap_or_default(),
    }
}
