//! Admission of in-place pod resizes.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;

use super::{Dispatcher, is_over, uid_of};
use crate::{
    pod::{conditions::RESIZING, kept::Kept, resize::Refusal},
    worker::Latest,
};

impl Dispatcher {
    /// The other pods that are not over, with what they may use.
    pub(super) fn others(&self, pod: &Pod) -> Vec<Kept> {
        let uid = uid_of(pod);
        let others = self.table.those(|other| other.whose.uid != uid && !other.is_over);
        let waits = |other: &Kept| self.allocations.waits(&other.outline().whose.uid);
        others
            .into_iter()
            .map(|other| if waits(&other) { self.granted(&other.get()) } else { other })
            .collect()
    }

    /// A pod of the table with what it may use. Mostly that is the table's own, which its worker packs for both.
    pub(super) fn granted(&self, pod: &Arc<Pod>) -> Kept {
        let granted = self.allocations.granted(pod);
        let own = self.table.kept(&uid_of(pod)).filter(|_| Arc::ptr_eq(&granted, pod));
        own.unwrap_or_else(|| Kept::new(granted))
    }

    /// Looks at a pod that has changed.
    pub(super) fn resize(&mut self, pod: &Arc<Pod>) {
        if is_over(pod) {
            self.allocations.leave(&uid_of(pod));
            if !self.context.stages.runs(&uid_of(pod)) {
                self.context.devices.take_back(&uid_of(pod));
            }
            return self.resize_waiting();
        }
        self.allocations.enter(pod);
        if self.allocations.wants(pod) && self.listing.is_some() {
            // Until all pods are known, nobody knows what they leave.
            let refusal = self.allocations.refusal(pod).unwrap_or_else(|| told(pod));
            self.allocations.decide(pod, Some(refusal), self.context.clock.now());
        } else if self.allocations.wants(pod) {
            self.decide(pod);
            // Less of one is more for others.
            self.resize_waiting();
        } else if self.allocations.refusal(pod).is_some() {
            // It has changed its mind.
            self.allocations.decide(pod, None, self.context.clock.now());
        }
    }

    /// Asks again for all that wait, now that there may be room.
    pub(super) fn resize_waiting(&mut self) {
        if !self.allocations.any_waits() {
            return;
        }
        let waiting = self.table.those(|pod| self.allocations.waits(&pod.whose.uid));
        let mut waiting: Vec<_> = waiting.iter().map(Kept::get).collect();
        self.allocations.sort(&mut waiting);
        for pod in waiting {
            if self.decide(&pod) {
                self.tell(&pod);
            }
        }
    }

    fn decide(&mut self, pod: &Arc<Pod>) -> bool {
        let refusal = self.context.resize_refusal(pod, &self.others(pod));
        self.allocations.decide(pod, refusal, self.context.clock.now())
    }

    /// Why a pod may not use what it wants, as far as anybody has decided that.
    pub(super) fn refusal(&self, pod: &Pod) -> Option<Refusal> {
        self.allocations.refusal(pod).filter(|refusal| !refusal.message.is_empty())
    }

    /// Tells a worker of its pod and of what that may use.
    pub(super) fn tell(&self, pod: &Arc<Pod>) {
        let Some(handle) = self.workers.get(&uid_of(pod)) else { return };
        let (granted, refusal) = (self.granted(pod), self.refusal(pod));
        handle.news.send_modify(|news| {
            news.latest = Latest::Pod(granted);
            news.refusal = refusal;
        });
    }
}

/// What was said of a resize before, else one that waits without a word.
fn told(pod: &Pod) -> Refusal {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let pending = conditions.find(|condition| condition.type_ == RESIZING[0]);
    let is_infeasible = pending.is_some_and(|condition| condition.reason.as_deref() == Some("Infeasible"));
    Refusal {
        reason: if is_infeasible { "Infeasible" } else { "Deferred" },
        message: pending.and_then(|condition| condition.message.clone()).unwrap_or_default(),
    }
}
