//! Pods that are gone for everybody else while something of them still runs, and those that wait for what these have.
//!
//! Who deletes a pod by force, or says that it is over, makes room for another in the eyes of the scheduler at once. On the machine there is
//! room when the containers have ended: until then they keep their ports, devices and amounts, and the next pod waits for them.

use std::{collections::BTreeMap, sync::Arc};

use k8s_openapi::api::core::v1::Pod;
use tokio::sync::watch;

use super::{Dispatcher, is_over, uid_of};
use crate::{
    events::Level,
    pod::{kept::Kept, mirror::is_static},
    worker::{Latest, Stage},
};

impl Dispatcher {
    /// Has a worker see to a pod, unless that has to wait.
    pub(super) fn serve(&mut self, pod: &Arc<Pod>) {
        let uid = uid_of(pod);
        if !self.workers.contains_key(&uid) {
            if self.has_to_wait(pod) {
                return self.wait(pod);
            }
            self.waiting.remove(&uid);
            self.spawn(&uid, &self.allocations.granted(pod), Latest::Pod(self.granted(pod)));
        }
        self.tell(pod);
    }

    fn wait(&mut self, pod: &Pod) {
        if self.waiting.insert(uid_of(pod)) {
            let text = "Waiting for containers of deleted pods to release what this pod requests";
            self.context.events.pod(pod, None, Level::Normal, "Waiting", text.to_owned());
        }
    }

    /// Whether there would be room for a new pod, were it not for those that are gone.
    fn has_to_wait(&self, pod: &Pod) -> bool {
        let is_known = pod.status.as_ref().is_some_and(|status| status.start_time.is_some());
        if is_known || is_over(pod) || is_static(pod) || pod.metadata.deletion_timestamp.is_some() {
            return false;
        }
        if self.context.devices.are_held(pod, |uid| self.lives(uid)) {
            return true;
        }
        let lingering = self.lingering();
        if lingering.is_empty() {
            return false;
        }
        let others = self.others(pod);
        let all: Vec<Kept> = others.iter().cloned().chain(lingering).collect();
        self.context.refusal(pod, &others).is_none() && self.context.refusal(pod, &all).is_some()
    }

    /// Whether a pod is there and not over.
    fn lives(&self, uid: &str) -> bool {
        self.table.kept(uid).is_some_and(|pod| !pod.outline().is_over)
    }

    /// Pods that are gone or over, and have not ended.
    fn lingering(&self) -> Vec<Kept> {
        let over = self.table.those(|pod| pod.is_over && self.context.stages.runs(&pod.whose.uid));
        self.gone.values().cloned().chain(over).collect()
    }

    /// A pod is gone. What it has is free once it has ended.
    pub(super) fn bury(&mut self, uid: &str, pod: Option<Kept>) {
        self.waiting.remove(uid);
        if !self.context.stages.runs(uid) {
            self.context.devices.take_back(uid);
        } else if let Some(pod) = pod {
            self.gone.insert(uid.to_owned(), pod);
        }
    }

    /// Follows how far the ends of pods are.
    pub(in crate::agent) fn stages(&self) -> watch::Receiver<BTreeMap<String, Stage>> {
        self.context.stages.subscribe()
    }

    /// Something of a pod has ended: what it had is free for those that wait.
    pub(in crate::agent) fn make_room(&mut self) {
        let stages = &self.context.stages;
        let ended: Vec<String> = self.gone.keys().filter(|uid| !stages.runs(uid)).cloned().collect();
        ended.iter().for_each(|uid| drop(self.gone.remove(uid)));
        let has_gone = |uid: &str| self.table.kept(uid).is_some_and(|pod| pod.outline().is_over);
        self.context
            .devices
            .retain(|uid| !ended.iter().any(|one| one == uid) && (stages.runs(uid) || !has_gone(uid)));
        self.serve_waiting();
    }

    /// Looks again at the pods that wait.
    pub(super) fn serve_waiting(&mut self) {
        for uid in self.waiting.clone() {
            match self.table.get(&uid) {
                Some(pod) => self.serve(&pod),
                None => {
                    self.waiting.remove(&uid);
                }
            }
        }
    }
}
