//! The pods that are being scheduled, and the cluster events that happen meanwhile.
//!
//! A popped pod is in no sub-queue, so an event cannot requeue it. If its attempt then fails, it might wait for an event
//! that has already happened. Events are therefore kept while any pod is in flight, and replayed for a pod that fails.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use crate::framework::ClusterEvent;
use crate::pod::PodInfo;

/// A popped pod whose scheduling result has not been reported yet.
#[derive(Debug)]
pub(super) struct InFlightPod {
    /// The latest version of the pod, which may be newer than the one that was popped.
    pub(super) pod: Arc<PodInfo>,
    /// The sequence number of the first event after the pod was popped.
    pub(super) first_event: u64,
}

/// The in-flight pods, and the events since the oldest of them was popped.
#[derive(Debug)]
pub(super) struct InFlightPods {
    pods: HashMap<Arc<str>, InFlightPod>,
    events: VecDeque<ClusterEvent>,
    /// The sequence number of the event at the front of `events`.
    first_event: u64,
    max_events: usize,
}

impl InFlightPods {
    pub(super) fn new(max_events: usize) -> Self {
        Self { pods: HashMap::new(), events: VecDeque::new(), first_event: 0, max_events }
    }

    pub(super) fn len(&self) -> usize {
        self.pods.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pods.is_empty()
    }

    pub(super) fn contains(&self, key: &str) -> bool {
        self.pods.contains_key(key)
    }

    /// Adds a pod that was just popped.
    pub(super) fn insert(&mut self, key: Arc<str>, pod: Arc<PodInfo>) {
        let first_event = self.next_event();
        self.pods.insert(key, InFlightPod { pod, first_event });
    }

    /// Replaces an in-flight pod by a newer version. The update is an event too, since it may make the pod schedulable.
    pub(super) fn update(&mut self, pod: Arc<PodInfo>) {
        let Some(in_flight) = self.pods.get_mut(&pod.key) else { return };
        let old = std::mem::replace(&mut in_flight.pod, Arc::clone(&pod));
        self.record_event(ClusterEvent::PodUpdated { old, new: pod });
    }

    /// Removes a pod. Its events stay until [`drop_unneeded_events`](Self::drop_unneeded_events), so that they can
    /// still be replayed.
    pub(super) fn remove(&mut self, key: &str) -> Option<InFlightPod> {
        self.pods.remove(key)
    }

    /// Keeps an event, and drops the oldest one if there are too many.
    pub(super) fn record_event(&mut self, event: ClusterEvent) {
        self.events.push_back(event);
        if self.events.len() > self.max_events {
            self.events.pop_front();
            self.first_event += 1;
        }
    }

    /// Returns all events that are kept, oldest first.
    pub(super) fn events(&self) -> impl Iterator<Item = &ClusterEvent> {
        self.events.iter()
    }

    /// Returns the events from the sequence number `first` on; `None` if some of them have been dropped.
    pub(super) fn events_from(&self, first: u64) -> Option<impl Iterator<Item = &ClusterEvent>> {
        let earlier = first.checked_sub(self.first_event)?;
        Some(self.events.iter().skip(usize::try_from(earlier).unwrap_or(usize::MAX)))
    }

    /// Drops the events that happened before the oldest in-flight pod was popped.
    pub(super) fn drop_unneeded_events(&mut self) {
        let oldest_needed = self.pods.values().map(|pod| pod.first_event).min();
        let keep_from = oldest_needed.unwrap_or(self.next_event());

        while self.first_event < keep_from && !self.events.is_empty() {
            self.events.pop_front();
            self.first_event += 1;
        }
    }

    /// The sequence number that the next event will get.
    fn next_event(&self) -> u64 {
        self.first_event + self.events.len() as u64
    }
}
