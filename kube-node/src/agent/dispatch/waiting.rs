//! Delays new pods until deleted or terminal pods whose containers still run have released their resources.
//!
//! The scheduler considers a pod's resources free as soon as the pod is force-deleted or marked terminal. On
//! the node, its host ports, devices and requested resources stay in use until its containers have exited, so
//! the next pod has to wait.

use std::{collections::BTreeMap, sync::Arc};

use k8s_openapi::api::core::v1::Pod;
use tokio::sync::watch;

use super::{PodDispatcher, is_pod_terminal, uid_of};
use crate::{
    pod::{mirror::is_static, stored::CompressiblePod},
    state::{events::Level, termination_stages::PodTerminationStage},
    worker::{ApiPodState, admission::check_fit},
};

impl PodDispatcher {
    /// Updates the pod's worker, spawning one if needed, unless the pod has to wait for resources.
    pub(super) fn dispatch_pod(&mut self, pod: &Arc<Pod>) {
        let uid = uid_of(pod);
        if !self.workers.contains_key(&uid) {
            if self.must_wait(pod) {
                return self.mark_waiting(pod);
            }
            self.waiting.remove(&uid);
            self.spawn(
                &uid,
                &self.allocations.with_allocated_resources(pod),
                ApiPodState::Pod(self.allocated_pod(pod)),
            );
        }
        self.notify_worker(pod);
    }

    fn mark_waiting(&mut self, pod: &Pod) {
        if self.waiting.insert(uid_of(pod)) {
            let text = "Waiting for containers of deleted pods to release what this pod requests";
            self.context.events.pod(pod, None, Level::Normal, "Waiting", text.to_owned());
        }
    }

    /// Returns whether a new pod would fit if it were not for terminating pods.
    fn must_wait(&self, pod: &Pod) -> bool {
        let has_started = pod.status.as_ref().is_some_and(|status| status.start_time.is_some());
        if has_started || is_pod_terminal(pod) || is_static(pod) || pod.metadata.deletion_timestamp.is_some()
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
        let others = self.other_active_pods(pod);
        let all: Vec<CompressiblePod> = others.iter().cloned().chain(terminating).collect();
        check_fit(&self.context, pod, &others).is_none() && check_fit(&self.context, pod, &all).is_some()
    }

    /// Returns whether a pod exists and is not terminal.
    fn is_active(&self, uid: &str) -> bool {
        self.table.get_stored(uid).is_some_and(|pod| !pod.summary().is_terminal)
    }

    /// Returns deleted or terminal pods whose containers have not exited yet.
    fn terminating_pods(&self) -> Vec<CompressiblePod> {
        let terminal =
            self.table.matching(|pod| pod.is_terminal && self.context.stages.is_running(&pod.pod_ref.uid));
        self.deleted.values().cloned().chain(terminal).collect()
    }

    /// Records a deleted pod. Its resources are released once its containers have exited.
    pub(super) fn track_deleted(&mut self, uid: &str, pod: Option<CompressiblePod>) {
        self.waiting.remove(uid);
        if !self.context.stages.is_running(uid) {
            self.context.devices.release(uid);
        } else if let Some(pod) = pod {
            self.deleted.insert(uid.to_owned(), pod);
        }
    }

    /// Subscribes to the termination progress of pods.
    pub(in crate::agent) fn stage_changes(&self) -> watch::Receiver<BTreeMap<String, PodTerminationStage>> {
        self.context.stages.subscribe()
    }

    /// Releases the resources of pods whose containers have exited, and retries waiting pods.
    pub(in crate::agent) fn release_terminated(&mut self) {
        let stages = &self.context.stages;
        let ended: Vec<String> = self.deleted.keys().filter(|uid| !stages.is_running(uid)).cloned().collect();
        ended.iter().for_each(|uid| drop(self.deleted.remove(uid)));
        let is_terminal_pod =
            |uid: &str| self.table.get_stored(uid).is_some_and(|pod| pod.summary().is_terminal);
        self.context.devices.retain(|uid| {
            !ended.iter().any(|ended_uid| ended_uid == uid)
                && (stages.is_running(uid) || !is_terminal_pod(uid))
        });
        self.retry_waiting_pods();
    }

    /// Retries the pods that are waiting for resources.
    pub(super) fn retry_waiting_pods(&mut self) {
        for uid in self.waiting.clone() {
            match self.table.get(&uid) {
                Some(pod) => self.dispatch_pod(&pod),
                None => {
                    self.waiting.remove(&uid);
                }
            }
        }
    }
}
