//! Delays new pods until deleted or terminal pods whose containers still run have released their resources.
//!
//! The scheduler considers a pod's resources free as soon as the pod is force-deleted or marked terminal. On
//! the node, its host ports, devices and requested resources stay in use until its containers have exited, so
//! the next pod has to wait.

use std::{collections::BTreeMap, sync::Arc};

use k8s_openapi::api::core::v1::Pod;
use tokio::sync::watch;

use super::PodDispatcher;
use crate::{
    pod::{
        mirror::is_static,
        phase::is_pod_terminal,
        spec::pod_ref,
        stored::CompressiblePod,
        uid::{PodUid, PodUidSet, uid_of},
    },
    state::{events::Level, termination_stages::PodTerminationStage},
    worker::{
        ApiPodState,
        admission::{check_fit, has_started},
    },
};

impl PodDispatcher {
    /// Updates the pod's worker, spawning one if needed, unless the pod has to wait for resources.
    pub(super) fn dispatch_pod(&mut self, pod: &Arc<Pod>) {
        if !self.pods.has_worker(uid_of(pod)) {
            if self.must_wait(pod) {
                self.mark_waiting(pod);
                return;
            }

            let uid = PodUid::of(pod);
            self.pods.end_waiting(&uid);
            let allocated = self.allocations.with_allocated_resources(pod);
            self.spawn(uid, &allocated, ApiPodState::Pod(self.allocated_pod(pod)));
        }
        self.notify_worker(pod);
    }

    /// Subscribes to the termination progress of pods.
    pub(in crate::agent) fn stage_changes(&self) -> watch::Receiver<BTreeMap<PodUid, PodTerminationStage>> {
        self.context.stages.subscribe()
    }

    /// Releases the resources of pods whose containers have exited, and retries waiting pods.
    pub(in crate::agent) fn release_terminated(&mut self) {
        let stages = &self.context.stages;
        let mut exited = PodUidSet::new();
        for (uid, _) in self.pods.terminating() {
            if !stages.is_running(uid.as_str()) {
                exited.insert(uid.clone());
            }
        }
        for uid in &exited {
            self.pods.end_termination(uid);
        }

        // A terminal pod stays in the API server, but gives up its devices just like a deleted one.
        self.context.devices.retain(|uid| {
            let has_finished = exited.contains(uid) || (!stages.is_running(uid) && self.is_terminal(uid));
            !has_finished
        });
        self.retry_waiting_pods();
    }

    /// Retries the pods that are waiting for resources.
    pub(super) fn retry_waiting_pods(&mut self) {
        for uid in self.pods.waiting() {
            match self.table.get(uid.as_str()) {
                Some(pod) => self.dispatch_pod(&pod),
                None => self.pods.end_waiting(&uid),
            }
        }
    }

    /// Records that a pod waits, with one event however often it is retried.
    fn mark_waiting(&mut self, pod: &Pod) {
        if self.pods.is_waiting(uid_of(pod)) {
            return;
        }
        self.pods.begin_waiting(&PodUid::of(pod));

        tracing::debug!(pod = %pod_ref(pod), "delaying a pod until terminating pods release their resources");
        let message = "Waiting for containers of deleted pods to release what this pod requests";
        self.context.events.pod(pod, None, Level::Normal, "Waiting", message.to_owned());
    }

    /// Returns whether a new pod would fit if it were not for terminating pods.
    fn must_wait(&self, pod: &Pod) -> bool {
        // Admission does not check whether these pods fit.
        if has_started(pod)
            || is_pod_terminal(pod)
            || is_static(pod)
            || pod.metadata.deletion_timestamp.is_some()
        {
            return false;
        }
        if self.context.devices.is_blocked_by_terminating_pods(pod, |uid| self.is_active(uid)) {
            return true;
        }

        let terminating = self.terminating_pods();
        if terminating.is_empty() {
            return false;
        }

        // Waiting would not help a pod that does not even fit beside the active pods, so admission rejects it.
        let mut others = self.other_active_pods(pod);
        if check_fit(&self.context, pod, &others).is_some() {
            return false;
        }
        others.extend(terminating);
        check_fit(&self.context, pod, &others).is_some()
    }

    /// Returns deleted or terminal pods whose containers have not exited yet.
    fn terminating_pods(&self) -> Vec<CompressiblePod> {
        let terminal =
            self.table.matching(|pod| pod.is_terminal && self.context.stages.is_running(&pod.pod_ref.uid));
        let deleted = self.pods.terminating().map(|(_, pod)| pod.clone());
        deleted.chain(terminal).collect()
    }

    /// Returns whether a pod exists and is not terminal.
    fn is_active(&self, uid: &str) -> bool {
        self.table.get_stored(uid).is_some_and(|pod| !pod.summary().is_terminal)
    }

    /// Returns whether a pod exists and is terminal.
    fn is_terminal(&self, uid: &str) -> bool {
        self.table.get_stored(uid).is_some_and(|pod| pod.summary().is_terminal)
    }
}
