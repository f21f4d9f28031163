//! Applies watch events to the snapshot, and tells the scheduling queue about them.
//!
//! In every handler, `now` is the time at which the handling of the event started.

use std::sync::Arc;

use tokio::time::Instant;

use super::SchedulerCore;
use crate::driver::watches::ObjectChange;
use crate::framework::ClusterEvent;
use crate::internal::{GangKey, POD_ADDED, gangs, gangs_mut};
use crate::snapshot::GateView;
use crate::{NodeInfo, PodInfo};

impl SchedulerCore {
    /// Handles a node that was added or updated.
    pub(in crate::driver) fn node_applied(&mut self, new: Arc<NodeInfo>, now: Instant) {
        // An update that changes nothing of interest must neither invalidate cached results nor requeue pods.
        let old = self.cached_node(&new.name);
        if old.as_ref() == Some(&new) {
            return;
        }

        self.engine.snapshot.upsert_node(Arc::clone(&new));
        let event = match old {
            Some(old) => ClusterEvent::NodeUpdated { old, new },
            None => ClusterEvent::NodeAdded(new),
        };
        self.notify_queue(&event, now);
    }

    pub(in crate::driver) fn node_deleted(&mut self, name: &str, now: Instant) {
        let Some(node) = self.cached_node(name) else { return };
        self.engine.snapshot.remove_node(name);
        self.notify_queue(&ClusterEvent::NodeRemoved(node), now);
    }

    fn cached_node(&self, name: &str) -> Option<Arc<NodeInfo>> {
        self.engine.snapshot.node(name)?.info().cloned()
    }

    /// Handles a pod that was added or updated, whether or not it has a node.
    pub(in crate::driver) fn pod_applied(&mut self, pod: Arc<PodInfo>, now: Instant) {
        let is_evicted = self.evictions.is_evicted(&pod);
        let key = Arc::clone(&pod.key);

        self.update_gang_member(&pod, now);
        if pod.node_name.is_some() && !pod.is_finished() {
            self.upsert_assigned_pod(pod, now);
        } else {
            self.upsert_unassigned_pod(pod, now);
        }

        if is_evicted {
            self.victim_evicted(&key, now);
        }
    }

    pub(in crate::driver) fn pod_deleted(&mut self, key: &str, now: Instant) {
        self.remove_gang_member(key);
        self.remove_pending_pod(key, now);
        self.remove_assigned_pod(key, now);

        // A binding cycle that waits at Permit would otherwise go on until its timeout.
        self.waiting.reject(key, "", "removed");
        self.victim_evicted(key, now);
    }

    /// Applies a change of an object other than a Node or Pod to the snapshot.
    pub(in crate::driver) fn object_changed(&mut self, change: ObjectChange, now: Instant) {
        // Drop the queue's references to the snapshot's DRA and gang state first, so that the state is
        // mutated in place instead of cloned.
        self.queue.set_gate_view(GateView::default());
        let event = change.apply(&mut self.engine.snapshot);
        self.queue.set_gate_view(self.engine.snapshot.gate_view());

        if let Some(event) = event {
            self.notify_queue(&event, now);
        }
    }

    /// Handles a pod that occupies a node, whichever scheduler has put it there.
    fn upsert_assigned_pod(&mut self, pod: Arc<PodInfo>, now: Instant) {
        self.evictions.forget(&pod.key);
        self.queue.remove(&pod.key);

        // A cached pod with another UID is a predecessor of the same name, so this one counts as new.
        let old = self.engine.snapshot.pod(&pod.key).filter(|old| old.uid == pod.uid).cloned();
        let was_assumed = self.engine.snapshot.is_assumed(&pod.key);
        self.engine.snapshot.upsert_pod(Arc::clone(&pod));

        match old {
            // The scheduling queue was already notified of this pod's assignment when the pod was assumed.
            Some(old) if was_assumed && old.node_name == pod.node_name => {
                self.record_event_latency("AssignedPodAdd", now);
            }
            Some(old) if old.is_equivalent_for_scheduling(&pod) => {
                self.record_event_latency("AssignedPodUpdate", now);
            }
            Some(old) => self.notify_queue(&ClusterEvent::PlacedPodUpdated { old, new: pod }, now),
            None => self.notify_queue(&ClusterEvent::PodPlaced(pod), now),
        }
    }

    /// Handles a pod that occupies no node: it has none yet, or it has finished.
    fn upsert_unassigned_pod(&mut self, pod: Arc<PodInfo>, now: Instant) {
        // While the pod's binding is in flight, an update without a node is stale.
        let is_ending = pod.is_finished() || pod.is_terminating();
        if !is_ending && self.is_assumed(&pod) {
            return;
        }

        // The snapshot may have a pod of this name: the same one before it finished, or a predecessor.
        self.remove_assigned_pod(&pod.key, now);
        if is_ending || self.engine.profile_index(&pod).is_none() {
            self.remove_pending_pod(&pod.key, now);
            return;
        }

        match pod.nominated_node() {
            Some(node) => self.engine.snapshot.nominate(Arc::clone(&pod), node.into()),
            None => self.engine.snapshot.withdraw_nomination(&pod.key),
        }
        let is_new = self.queue.upsert(pod, now);
        let event = if is_new { POD_ADDED } else { "UnschedulablePodUpdate" };
        self.record_event_latency(event, now);
    }

    /// Whether this very pod is assumed on a node, and not a predecessor of the same name.
    fn is_assumed(&self, pod: &PodInfo) -> bool {
        let snapshot = &self.engine.snapshot;
        snapshot.pod(&pod.key).is_some_and(|cached| cached.uid == pod.uid) && snapshot.is_assumed(&pod.key)
    }

    /// Removes a pod from its node, if it is assigned or assumed.
    pub(super) fn remove_assigned_pod(&mut self, key: &str, now: Instant) {
        if let Some(pod) = self.engine.snapshot.pod(key).cloned() {
            self.engine.snapshot.remove_pod(key);
            self.notify_queue(&ClusterEvent::PodRemoved(pod), now);
        }
    }

    /// Removes a pod from the queue, together with its nomination and its wait for victims.
    fn remove_pending_pod(&mut self, key: &str, now: Instant) {
        self.engine.snapshot.withdraw_nomination(key);
        self.evictions.forget(key);

        let was_queued = self.queue.remove(key);
        if was_queued {
            self.record_event_latency("UnschedulablePodDelete", now);
        }
    }

    /// Handles a victim that is terminating or deleted. Its preemptor is released once it has no other
    /// victims left.
    fn victim_evicted(&mut self, victim: &str, now: Instant) {
        if let Some(unblocked) = self.evictions.mark_evicted(victim) {
            self.release_preemptor(&unblocked, now);
        }
    }

    /// Updates gang membership, and notifies the queue when a new member arrives.
    fn update_gang_member(&mut self, pod: &Arc<PodInfo>, now: Instant) {
        if GangKey::of(pod).is_none() {
            return;
        }

        // A pending pod of another scheduler does not count, since this one cannot place it with the others.
        let is_member =
            !pod.is_finished() && (pod.node_name.is_some() || self.engine.profile_index(pod).is_some());
        if !is_member {
            self.remove_gang_member(&pod.key);
            return;
        }

        // Mutable access copies the state that the queue's gate view shares, so known members avoid it.
        if gangs(&self.engine.snapshot).has(&pod.key) {
            return;
        }
        let has_joined = gangs_mut(&mut self.engine.snapshot).join(pod);
        if has_joined {
            self.queue.set_gate_view(self.engine.snapshot.gate_view());
            self.queue.on_event(&ClusterEvent::GangMemberArrived(Arc::clone(pod)), now);
        }
    }

    fn remove_gang_member(&mut self, key: &str) {
        if gangs(&self.engine.snapshot).has(key) {
            gangs_mut(&mut self.engine.snapshot).leave(key);
            self.queue.set_gate_view(self.engine.snapshot.gate_view());
        }
    }

    /// Passes a cluster event to the scheduling queue, and records how long its handling took.
    fn notify_queue(&mut self, event: &ClusterEvent, now: Instant) {
        self.queue.on_event(event, now);
        self.record_event_latency(event.label(), now);
    }

    fn record_event_latency(&mut self, event: &'static str, start: Instant) {
        self.event_latencies.observe(&self.metrics, event, start);
    }
}
