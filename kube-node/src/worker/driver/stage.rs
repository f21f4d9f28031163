//! How far the ends of pods are, for those who wait for them.

use std::{collections::BTreeMap, sync::Arc};

use jiff::Timestamp;
use tokio::sync::watch;

use super::Worker;
use crate::{
    pod::{
        observed::Volumes,
        phase::{is_final, phase},
        plan::Wish,
        spec::pod_ref,
    },
    seam::SandboxState,
};

/// How far the end of a pod is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Something of it runs, or may begin to.
    Runs,
    /// Nothing runs any more, and nothing will.
    Ended,
    /// Its volumes are unmounted too, and the API server knows all of it.
    Settled,
}

/// The stages of all pods that have a worker, by uid. Clones are one.
#[derive(Debug, Clone, Default)]
pub(crate) struct Stages(Arc<watch::Sender<BTreeMap<String, Stage>>>);

impl Stages {
    /// Whether something of a pod runs, or may begin to.
    pub(crate) fn runs(&self, uid: &str) -> bool {
        self.0.borrow().get(uid) == Some(&Stage::Runs)
    }

    pub(crate) fn is_settled(&self, uid: &str) -> bool {
        self.0.borrow().get(uid) == Some(&Stage::Settled)
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<BTreeMap<String, Stage>> {
        self.0.subscribe()
    }

    pub(crate) fn set(&self, uid: &str, stage: Stage) {
        self.0.send_if_modified(|stages| match stages.get_mut(uid) {
            Some(known) => std::mem::replace(known, stage) != stage,
            None => stages.insert(uid.to_owned(), stage).is_none(),
        });
    }

    /// A pod has no worker any more.
    pub(crate) fn remove(&self, uid: &str) {
        self.0.send_if_modified(|stages| stages.remove(uid).is_some());
    }
}

impl Worker {
    /// Tells how far the pod's end is; `told` is whether the API server knows its status.
    pub(super) fn tell_stage(&mut self, wish: Wish, told: bool, now: Timestamp) {
        let is_over = wish != Wish::Run || is_final(phase(&self.input(now)));
        let has_sandbox =
            self.observed.sandboxes().iter().any(|sandbox| sandbox.state == SandboxState::Ready);
        let stage = match !is_over || !self.is_stopped() || has_sandbox || self.memory.sandbox_busy() {
            true => Stage::Runs,
            false if told && self.memory.volumes == Volumes::Unmounted => Stage::Settled,
            false => Stage::Ended,
        };
        if self.stage.replace(stage) != Some(stage) {
            self.context.stages.set(&pod_ref(&self.pod).uid, stage);
        }
    }
}
