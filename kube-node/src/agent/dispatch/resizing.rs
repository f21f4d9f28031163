//! Admission of in-place pod resizes.
//!
//! A worker only ever sees its pod with the allocated resources. Those change to the desired ones in the pod's
//! spec once the resize fits on the node. Until then the resize is pending, and is retried when resources are
//! freed.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;

use super::PodDispatcher;
use crate::{
    pod::{
        conditions::RESIZE_PENDING,
        phase::is_pod_terminal,
        resize::{PendingResize, PendingResizeReason},
        stored::CompressiblePod,
        uid::uid_of,
    },
    resources::resource_managers::infeasible_resize,
    worker::admission::check_resize,
};

impl PodDispatcher {
    /// Returns all other non-terminal pods, with their allocated resources.
    pub(super) fn other_active_pods(&self, pod: &Pod) -> Vec<CompressiblePod> {
        let uid = uid_of(pod);
        let mut others = self.table.matching(|other| other.pod_ref.uid != uid && !other.is_terminal);

        // Only a pod with a pending resize differs from its allocation, so no other has to be decoded.
        for other in &mut others {
            if self.allocations.is_resize_pending(&other.summary().pod_ref.uid) {
                *other = self.allocated_pod(&other.get());
            }
        }
        others
    }

    /// Returns a pod with its allocated instead of its desired resources.
    pub(super) fn allocated_pod(&self, pod: &Arc<Pod>) -> CompressiblePod {
        let allocated = self.allocations.with_allocated_resources(pod);

        // If they are equal, the pod table and the pod worker can share one serialized copy.
        if Arc::ptr_eq(&allocated, pod)
            && let Some(stored) = self.table.get_stored(uid_of(pod))
        {
            return stored;
        }
        CompressiblePod::new(allocated)
    }

    /// Updates a changed pod's allocation, and runs resize admission if its resources changed.
    pub(super) fn handle_resize(&mut self, pod: &Arc<Pod>) {
        if is_pod_terminal(pod) {
            self.release_allocation(uid_of(pod));
            return;
        }

        self.allocations.track(pod);
        if !self.allocations.needs_resize(pod) {
            // The spec may have returned to the allocated resources, which cancels a pending resize.
            if self.allocations.is_resize_pending(uid_of(pod)) {
                self.allocations.accept_resize(pod);
            }
        } else if self.listing.is_some() {
            // Keep the resize pending, since the node's free capacity is unknown until the pod list is complete.
            self.allocations.hold_resize(pod, reported_refusal(pod), self.context.clock.now());
        } else {
            self.admit_resize(pod);
            // Shrinking one pod may free resources for other pending resizes.
            self.retry_pending_resizes();
        }
    }

    /// Retries all pending resizes, because resources may have been freed.
    pub(super) fn retry_pending_resizes(&mut self) {
        // An accepted resize may lower one resource as it raises another, and so make room for an earlier one.
        while self.allocations.has_pending_resizes() {
            let any_accepted = self.retry_each_pending_resize();
            if !any_accepted {
                break;
            }
        }
    }

    /// Returns why a pod's resize is pending, if admission has already evaluated the resize.
    pub(super) fn pending_resize_reason(&self, pod: &Pod) -> Option<PendingResize> {
        self.allocations.refusal(pod)
    }

    /// Sends a worker its pod with the allocated resources and the resize decision.
    pub(super) fn notify_worker(&self, pod: &Arc<Pod>) {
        if let Some(worker) = self.pods.worker(uid_of(pod)) {
            worker.send_allocation(self.allocated_pod(pod), self.pending_resize_reason(pod));
        }
    }

    /// Frees the allocation of a terminal pod. It keeps its devices for as long as its containers run.
    fn release_allocation(&mut self, uid: &str) {
        self.allocations.remove(uid);
        if !self.context.stages.is_running(uid) {
            self.context.devices.release(uid);
        }
        self.retry_pending_resizes();
    }

    /// Retries each pending resize once, and returns whether any was accepted.
    fn retry_each_pending_resize(&mut self) -> bool {
        let stored = self.table.matching(|pod| self.allocations.is_resize_pending(&pod.pod_ref.uid));
        let mut pending: Vec<_> = stored.iter().map(CompressiblePod::get).collect();
        self.allocations.sort_pending(&mut pending);

        for pod in &pending {
            let has_changed = self.admit_resize(pod);
            if has_changed {
                self.notify_worker(pod);
            }
        }
        pending.iter().any(|pod| !self.allocations.is_resize_pending(uid_of(pod)))
    }

    /// Accepts or refuses a pod's resize, and returns whether that changed the decision.
    fn admit_resize(&mut self, pod: &Arc<Pod>) -> bool {
        let allocated = self.allocations.with_allocated_resources(pod);
        let refusal = infeasible_resize(&self.context.config.resource_policies, pod, &allocated)
            .or_else(|| check_resize(&self.context, pod, &self.other_active_pods(pod)));
        match refusal {
            Some(refusal) => self.allocations.refuse_resize(pod, refusal, self.context.clock.now()),
            None => self.allocations.accept_resize(pod),
        }
    }
}

/// Restores admission's refusal of a resize from the pod's `PodResizePending` condition.
fn reported_refusal(pod: &Pod) -> Option<PendingResize> {
    use PendingResizeReason::{Deferred, Infeasible};

    let conditions = pod.status.as_ref()?.conditions.as_deref()?;
    let condition = conditions.iter().find(|condition| condition.type_ == RESIZE_PENDING)?;
    // Admission always gives a message, so a condition without one is not its decision.
    let message = condition.message.clone().filter(|message| !message.is_empty())?;

    let is_infeasible = condition.reason.as_deref() == Some(Infeasible.as_str());
    let reason = if is_infeasible { Infeasible } else { Deferred };
    Some(PendingResize { reason, message })
}
