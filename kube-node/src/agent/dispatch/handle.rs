//! The dispatcher's end of the channels to one pod worker.

use std::sync::Arc;

use jiff::Timestamp;
use tokio::sync::{Notify, watch};

use crate::{
    agent::namespaced_name::NamespacedName,
    pod::{resize::PendingResize, stored::CompressiblePod, termination::PodTermination},
    worker::{ApiPodState, PodUpdate},
};

/// Sends updates to one pod worker. Sending never waits, because the worker only needs the latest update, and
/// never fails, even if the worker has exited.
pub(super) struct PodWorkerHandle {
    updates: watch::Sender<PodUpdate>,
    wakeup: Arc<Notify>,
    static_name: Option<NamespacedName>,
}

impl PodWorkerHandle {
    pub(super) fn new(
        updates: watch::Sender<PodUpdate>,
        wakeup: Arc<Notify>,
        static_name: Option<NamespacedName>,
    ) -> Self {
        Self { updates, wakeup, static_name }
    }

    /// Returns the namespace and name of the pod, if it is a static pod.
    pub(super) fn static_name(&self) -> Option<&NamespacedName> {
        self.static_name.as_ref()
    }

    pub(super) fn send_state(&self, state: ApiPodState) {
        self.updates.send_modify(|update| update.state = state);
    }

    /// Sends the pod with its allocated resources, and the reason why its resize is pending, as one update.
    pub(super) fn send_allocation(&self, pod: CompressiblePod, resize_refusal: Option<PendingResize>) {
        self.updates.send_modify(|update| {
            update.state = ApiPodState::Pod(pod);
            update.resize_refusal = resize_refusal;
        });
    }

    pub(super) fn terminate(&self, termination: PodTermination) {
        self.updates.send_modify(|update| update.termination = Some(termination));
    }

    /// Stops the pod by `deadline`, and keeps it stopped until it is resumed.
    pub(super) fn suspend(&self, deadline: Timestamp) {
        self.updates.send_modify(|update| update.suspension_deadline = Some(deadline));
    }

    pub(super) fn resume(&self) {
        self.updates.send_modify(|update| update.suspension_deadline = None);
    }

    /// Makes the worker query the runtime again.
    pub(super) fn wake(&self) {
        self.wakeup.notify_one();
    }
}
