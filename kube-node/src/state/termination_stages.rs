//! The termination progress of pods, for the components that wait for them.

use std::{collections::BTreeMap, sync::Arc};

use tokio::sync::watch;

use crate::pod::uid::PodUid;

/// How far a pod's termination has progressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PodTerminationStage {
    /// Some part of the pod is running or may still start.
    Running,
    /// The pod has stopped for a node shutdown. It keeps its resources, and starts again.
    Suspended {
        /// Whether the API server has its status.
        is_reported: bool,
    },
    /// Nothing of the pod is running, and nothing will start again.
    Terminated,
    /// The pod is terminated, its volumes are unmounted, and its final status is reported.
    Settled,
}

impl PodTerminationStage {
    /// Returns whether any part of the pod is running or may still start.
    pub(crate) fn may_run(&self) -> bool {
        matches!(self, Self::Running | Self::Suspended { .. })
    }
}

/// The termination stages of all pods that have a worker, by UID. Clones share their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct PodTerminationTracker(Arc<watch::Sender<BTreeMap<PodUid, PodTerminationStage>>>);

impl PodTerminationTracker {
    /// Returns whether any part of the pod is running or may still start.
    pub(crate) fn is_running(&self, uid: &str) -> bool {
        self.0.borrow().get(uid).is_some_and(PodTerminationStage::may_run)
    }

    pub(crate) fn is_settled(&self, uid: &str) -> bool {
        self.0.borrow().get(uid) == Some(&PodTerminationStage::Settled)
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<BTreeMap<PodUid, PodTerminationStage>> {
        self.0.subscribe()
    }

    pub(crate) fn set(&self, uid: PodUid, stage: PodTerminationStage) {
        self.0.send_if_modified(|stages| stages.insert(uid, stage) != Some(stage));
    }

    /// Removes a pod whose worker has exited.
    pub(crate) fn remove(&self, uid: &PodUid) {
        self.0.send_if_modified(|stages| stages.remove(uid).is_some());
    }
}
