//! Publishes the termination progress of pods, for components that wait for them.

use std::{collections::BTreeMap, sync::Arc};

use jiff::Timestamp;
use tokio::sync::watch;

use super::PodWorker;
use crate::{
    pod::{
        observed::VolumeMountState,
        phase::{is_terminal_phase, target_phase},
        plan::DesiredPodState,
        spec::pod_ref,
    },
    seam::SandboxState,
};

/// How far a pod's termination has progressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PodTerminationStage {
    /// Some part of the pod is running or may still start.
    Running,
    /// Nothing of the pod is running, and nothing will start again.
    Terminated,
    /// The pod is terminated, its volumes are unmounted, and its final status is reported.
    Settled,
}

/// The termination stages of all pods that have a worker, by UID. Clones share their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct PodTerminationTracker(Arc<watch::Sender<BTreeMap<String, PodTerminationStage>>>);

impl PodTerminationTracker {
    /// Returns whether any part of the pod is running or may still start.
    pub(crate) fn is_running(&self, uid: &str) -> bool {
        self.0.borrow().get(uid) == Some(&PodTerminationStage::Running)
    }

    pub(crate) fn is_settled(&self, uid: &str) -> bool {
        self.0.borrow().get(uid) == Some(&PodTerminationStage::Settled)
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<BTreeMap<String, PodTerminationStage>> {
        self.0.subscribe()
    }

    pub(crate) fn set(&self, uid: &str, stage: PodTerminationStage) {
        self.0.send_if_modified(|stages| match stages.get_mut(uid) {
            Some(current) => std::mem::replace(current, stage) != stage,
            None => stages.insert(uid.to_owned(), stage).is_none(),
        });
    }

    /// Removes a pod whose worker has exited.
    pub(crate) fn remove(&self, uid: &str) {
        self.0.send_if_modified(|stages| stages.remove(uid).is_some());
    }
}

impl PodWorker {
    /// Publishes the pod's termination stage. `is_reported` is whether the API server has its current status.
    pub(super) fn publish_stage(&mut self, desired: DesiredPodState, is_reported: bool, now: Timestamp) {
        let is_terminating =
            desired != DesiredPodState::Run || is_terminal_phase(target_phase(&self.input(now)));
        let has_sandbox =
            self.observed.sandboxes().iter().any(|sandbox| sandbox.state == SandboxState::Ready);
        let stage =
            match !is_terminating || !self.is_stopped() || has_sandbox || self.memory.is_sandbox_busy() {
                true => PodTerminationStage::Running,
                false if is_reported && self.memory.volumes == VolumeMountState::Unmounted => {
                    PodTerminationStage::Settled
                }
                false => PodTerminationStage::Terminated,
            };
        if self.stage.replace(stage) != Some(stage) {
            self.context.stages.set(&pod_ref(&self.pod).uid, stage);
        }
    }
}
