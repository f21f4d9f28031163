//! The lifecycle of each pod in the dispatcher. Does no I/O.
//!
//! | from | when | to |
//! |---|---|---|
//! | no state | the pod arrives, or is found as an orphan | `Dispatched` |
//! | no state | the pod must not get a worker yet, for the reason in its [`Hold`] | `Held` |
//! | `Held` | the pod gets a worker | `Dispatched` |
//! | `Held` | its hold is lifted, for example because the pod is deleted | no state |
//! | `Dispatched` | the pod is deleted while its containers may still run | `Terminating` |
//! | `Terminating` | its containers have exited | `Dispatched` |
//! | `Dispatched`, `Terminating` | its worker exits | no state, or `Held` if a hold is left |
//!
//! A static pod that waits for its predecessor of the same name has no state, and neither has a mirror pod.

use std::collections::BTreeMap;

use super::handle::PodWorkerHandle;
use crate::pod::{
    stored::CompressiblePod,
    uid::{PodUid, PodUidSet},
};

/// The state of one pod.
///
/// A hold is independent of the worker. For example, a running pod keeps its worker when an update of it is
/// unreadable.
enum PodState {
    /// The pod has no worker.
    Held(Hold),
    /// A worker syncs the pod. It also does for a pod that is rejected or terminal, and while it removes the
    /// remains of a deleted or orphaned pod.
    Dispatched { worker: PodWorkerHandle, hold: Option<Hold> },
    /// The pod is deleted, but keeps its resources until its worker has stopped the containers. `pod` is its
    /// last version.
    Terminating { worker: PodWorkerHandle, hold: Option<Hold>, pod: CompressiblePod },
}

/// The reason for tracking a pod even without a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Hold {
    /// The pod exists in the API server, but could not be deserialized. This lasts until it is deleted or the
    /// pods are listed again.
    Unreadable,
    /// The pod waits for terminating pods to release their resources. If it `was_unreadable`, that hold still
    /// applies too.
    Waiting { was_unreadable: bool },
    /// The pod is a static pod from before the kubelet started, and its manifest may be among the unreadable
    /// ones. The other holds are for pods of the API server, so they never coincide with this one.
    Retained,
}

impl PodState {
    fn worker(&self) -> Option<&PodWorkerHandle> {
        match self {
            Self::Held(_) => None,
            Self::Dispatched { worker, .. } | Self::Terminating { worker, .. } => Some(worker),
        }
    }

    fn hold(&self) -> Option<Hold> {
        match self {
            Self::Held(hold) => Some(*hold),
            Self::Dispatched { hold, .. } | Self::Terminating { hold, .. } => *hold,
        }
    }
}

impl Hold {
    fn is_unreadable(self) -> bool {
        matches!(self, Self::Unreadable | Self::Waiting { was_unreadable: true })
    }

    fn is_waiting(self) -> bool {
        matches!(self, Self::Waiting { .. })
    }
}

/// The states of all pods, and the transitions between them. Iteration is in the order of the UIDs.
#[derive(Default)]
pub(super) struct PodLifecycles {
    states: BTreeMap<PodUid, PodState>,
    /// An index of the few pods that have a hold or are terminating. They are looked for whenever any pod's
    /// termination progresses, which must not visit all pods.
    unsettled: PodUidSet,
}

impl PodLifecycles {
    pub(super) fn worker(&self, uid: &str) -> Option<&PodWorkerHandle> {
        self.states.get(uid)?.worker()
    }

    pub(super) fn has_worker(&self, uid: &str) -> bool {
        self.worker(uid).is_some()
    }

    pub(super) fn is_unreadable(&self, uid: &str) -> bool {
        self.hold(uid).is_some_and(Hold::is_unreadable)
    }

    pub(super) fn is_retained(&self, uid: &str) -> bool {
        self.hold(uid) == Some(Hold::Retained)
    }

    pub(super) fn is_waiting(&self, uid: &str) -> bool {
        self.hold(uid).is_some_and(Hold::is_waiting)
    }

    pub(super) fn workers(&self) -> impl Iterator<Item = (&PodUid, &PodWorkerHandle)> {
        self.states.iter().filter_map(|(uid, state)| state.worker().map(|worker| (uid, worker)))
    }

    /// Returns the deleted pods that still have their resources.
    pub(super) fn terminating(&self) -> impl Iterator<Item = (&PodUid, &CompressiblePod)> {
        self.unsettled.iter().filter_map(|uid| match self.states.get(uid) {
            Some(PodState::Terminating { pod, .. }) => Some((uid, pod)),
            _ => None,
        })
    }

    pub(super) fn unreadable(&self) -> PodUidSet {
        self.with_hold(Hold::is_unreadable)
    }

    pub(super) fn waiting(&self) -> PodUidSet {
        self.with_hold(Hold::is_waiting)
    }

    pub(super) fn retained(&self) -> PodUidSet {
        self.with_hold(|hold| hold == Hold::Retained)
    }

    /// Records that a worker has been spawned for a pod.
    pub(super) fn add_worker(&mut self, uid: PodUid, worker: PodWorkerHandle) {
        let hold = self.take(&uid).and_then(|state| state.hold());
        self.put(uid, PodState::Dispatched { worker, hold });
    }

    /// Records that a pod's worker has exited.
    pub(super) fn remove_worker(&mut self, uid: &PodUid) {
        if let Some(hold) = self.take(uid).and_then(|state| state.hold()) {
            self.put(uid.clone(), PodState::Held(hold));
        }
    }

    /// Records that a pod was deleted while its containers may still run. A pod without a worker has none.
    pub(super) fn begin_termination(&mut self, uid: &PodUid, pod: CompressiblePod) {
        let Some(state) = self.take(uid) else { return };
        let next = match state {
            PodState::Dispatched { worker, hold } | PodState::Terminating { worker, hold, .. } => {
                PodState::Terminating { worker, hold, pod }
            }
            held @ PodState::Held(_) => held,
        };
        self.put(uid.clone(), next);
    }

    /// Records that the containers of a deleted pod have exited.
    pub(super) fn end_termination(&mut self, uid: &PodUid) {
        let Some(state) = self.take(uid) else { return };
        let next = match state {
            PodState::Terminating { worker, hold, .. } => PodState::Dispatched { worker, hold },
            other => other,
        };
        self.put(uid.clone(), next);
    }

    pub(super) fn begin_waiting(&mut self, uid: &PodUid) {
        let was_unreadable = self.is_unreadable(uid.as_str());
        self.set_hold(uid, Some(Hold::Waiting { was_unreadable }));
    }

    pub(super) fn end_waiting(&mut self, uid: &PodUid) {
        match self.hold(uid.as_str()) {
            Some(Hold::Waiting { was_unreadable: true }) => self.set_hold(uid, Some(Hold::Unreadable)),
            Some(Hold::Waiting { was_unreadable: false }) => self.set_hold(uid, None),
            Some(Hold::Unreadable | Hold::Retained) | None => {}
        }
    }

    pub(super) fn mark_unreadable(&mut self, uid: &PodUid) {
        if self.is_waiting(uid.as_str()) {
            self.set_hold(uid, Some(Hold::Waiting { was_unreadable: true }));
        } else {
            self.set_hold(uid, Some(Hold::Unreadable));
        }
    }

    pub(super) fn clear_unreadable(&mut self, uid: &PodUid) {
        match self.hold(uid.as_str()) {
            Some(Hold::Unreadable) => self.set_hold(uid, None),
            Some(Hold::Waiting { .. }) => self.set_hold(uid, Some(Hold::Waiting { was_unreadable: false })),
            Some(Hold::Retained) | None => {}
        }
    }

    /// Replaces the set of retained static pods.
    pub(super) fn set_retained(&mut self, uids: &PodUidSet) {
        for uid in self.retained() {
            self.set_hold(&uid, None);
        }
        for uid in uids {
            self.set_hold(uid, Some(Hold::Retained));
        }
    }

    fn hold(&self, uid: &str) -> Option<Hold> {
        self.states.get(uid)?.hold()
    }

    fn with_hold(&self, predicate: fn(Hold) -> bool) -> PodUidSet {
        self.unsettled.iter().filter(|uid| self.hold(uid.as_str()).is_some_and(predicate)).cloned().collect()
    }

    fn set_hold(&mut self, uid: &PodUid, hold: Option<Hold>) {
        let next = match self.take(uid) {
            Some(PodState::Dispatched { worker, .. }) => PodState::Dispatched { worker, hold },
            Some(PodState::Terminating { worker, pod, .. }) => PodState::Terminating { worker, hold, pod },
            Some(PodState::Held(_)) | None => {
                // There is nothing to track about a pod that has neither a worker nor a hold.
                let Some(hold) = hold else { return };
                PodState::Held(hold)
            }
        };
        self.put(uid.clone(), next);
    }

    /// Removes a pod's state. Every transition is a `take` and a `put`, which keep the index up to date.
    fn take(&mut self, uid: &PodUid) -> Option<PodState> {
        self.unsettled.remove(uid);
        self.states.remove(uid)
    }

    fn put(&mut self, uid: PodUid, state: PodState) {
        if !matches!(state, PodState::Dispatched { hold: None, .. }) {
            self.unsettled.insert(uid.clone());
        }
        self.states.insert(uid, state);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use jiff::Timestamp;
    use tokio::sync::watch;

    use super::*;
    use crate::worker::{ApiPodState, PodUpdate};

    fn worker() -> PodWorkerHandle {
        let update = PodUpdate::from(ApiPodState::Deleted(Timestamp::UNIX_EPOCH));
        PodWorkerHandle::new(watch::Sender::new(update), Arc::default(), None)
    }

    #[test]
    fn deleted_pod_is_terminating_until_its_containers_exit() {
        let uid = PodUid::from("a");
        let mut pods = PodLifecycles::default();
        pods.add_worker(uid.clone(), worker());
        assert!(pods.unsettled.is_empty());

        pods.begin_termination(&uid, CompressiblePod::new(Arc::default()));
        assert_eq!(pods.terminating().count(), 1);

        pods.end_termination(&uid);
        assert!(pods.has_worker("a") && pods.unsettled.is_empty());

        pods.remove_worker(&uid);
        assert!(pods.states.is_empty());
    }

    #[test]
    fn hold_outlasts_the_worker() {
        let uid = PodUid::from("a");
        let mut pods = PodLifecycles::default();
        pods.begin_waiting(&uid);
        pods.add_worker(uid.clone(), worker());
        pods.remove_worker(&uid);

        assert!(!pods.has_worker("a"));
        assert_eq!(pods.waiting(), PodUidSet::from([uid]));
    }

    #[test]
    fn waiting_and_unreadable_holds_end_independently() {
        let uid = PodUid::from("a");
        let mut pods = PodLifecycles::default();
        pods.mark_unreadable(&uid);
        pods.begin_waiting(&uid);
        pods.end_waiting(&uid);
        assert!(pods.is_unreadable("a") && !pods.is_waiting("a"));

        pods.begin_waiting(&uid);
        pods.clear_unreadable(&uid);
        assert!(!pods.is_unreadable("a") && pods.is_waiting("a"));

        pods.end_waiting(&uid);
        assert!(pods.states.is_empty() && pods.unsettled.is_empty());
    }
}
