//! The scheduling queue, which decides when each pending pod is tried.
//!
//! A pending pod is either in flight, or in exactly one [`SubQueue`]. A new pod is active, unless a PreEnqueue plugin
//! gates it. After a failed attempt it waits among the unschedulable pods for a cluster event that may help it, then
//! backs off, and becomes active again. The queue has no clock: its callers pass the time.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use tokio::time::Instant;

use super::active_entry::ActiveQueueEntry;
use super::active_queue::ActiveQueue;
use super::arrivals::{IncomingPodCounts, QueueArrival};
use super::event_index::EventIndex;
use super::hints::{HintMetrics, QueueingHintTimer};
use super::in_flight::{InFlightPod, InFlightPods};
use super::rejections::{RejectedPods, UnschedulablePodCounts};
use super::timed_queue::TimedQueue;
use super::{QueueConfig, QueuedPod};
use crate::framework::event::POD_ADDED;
use crate::framework::{ClusterEvent, Hint, Profile};
use crate::pod::PodInfo;
use crate::snapshot::GateView;

/// Upstream's event label for a pod that is requeued after a failed scheduling attempt.
const SCHEDULE_ATTEMPT_FAILURE: &str = "ScheduleAttemptFailure";
/// Upstream's event label for a preemptor that is requeued once it stops waiting for its victims.
const FORCE_ACTIVATE: &str = "ForceActivate";
/// Upstream's event label for a pod whose backoff has expired.
const BACKOFF_COMPLETE: &str = "BackoffComplete";
/// Upstream's event label for a pod that has been unschedulable for too long.
const UNSCHEDULABLE_TIMEOUT: &str = "UnschedulableTimeout";

/// The sub-queue that a pending pod is in, with the time under which a [`TimedQueue`] has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SubQueue {
    /// The pod is ready to be scheduled.
    Active,
    /// The pod was requeued by an event before its backoff expired. It is popped early when the active queue
    /// is empty.
    Backoff { until: Instant },
    /// The pod is backing off after an error. It is never popped early, because an immediate retry would
    /// repeat the error.
    ErrorBackoff { until: Instant },
    /// The pod was rejected, and waits for a cluster event.
    Unschedulable { since: Instant },
    /// The pod is waiting for its preemption victims to be evicted: see [`SchedulingQueue::hold`].
    Held { since: Instant },
    /// A PreEnqueue plugin holds the pod back.
    Gated,
}

impl SubQueue {
    /// The `queue` label value in metrics.
    fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Backoff { .. } | Self::ErrorBackoff { .. } => "backoff",
            Self::Unschedulable { .. } | Self::Held { .. } => "unschedulable",
            Self::Gated => "gated",
        }
    }

    /// Whether cluster events can requeue a pod in this state.
    fn waits_for_events(self) -> bool {
        matches!(self, Self::Unschedulable { .. } | Self::Gated)
    }
}

#[derive(Debug)]
struct QueueEntry {
    queued: QueuedPod,
    sub_queue: SubQueue,
    /// A number that is unique to this stay in a sub-queue, and grows in insertion order.
    sequence: u64,
}

/// The number of pods in each part of the scheduling queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct QueueSizes {
    /// Pods that are ready to be scheduled.
    pub active: usize,
    /// Pods waiting for their backoff to expire.
    pub backoff: usize,
    /// Unschedulable pods waiting for a cluster event.
    pub unschedulable: usize,
    /// Pods gated by a PreEnqueue plugin.
    pub gated: usize,
    /// Pods that were popped, with no outcome reported yet.
    pub in_flight: usize,
}

/// The scheduling queue. Bounded by the number of pending pods in the cluster.
///
/// Pods leave it in the order of the QueueSort plugin, unless those of one namespace have been failing for 250 ms
/// without a pause. Other pods of at least their priority then get every second turn.
#[doc(alias("PriorityQueue", "activeQ", "backoffQ"))]
#[derive(Debug)]
pub struct SchedulingQueue {
    config: QueueConfig,
    profiles: Vec<Arc<Profile>>,
    /// All pods that are not in flight, by key. The sub-queues and the event index refer to these entries.
    pods: HashMap<Arc<str>, QueueEntry>,
    /// The active queue. May hold stale entries, whose sequence number is not the pod's current one.
    active: ActiveQueue,
    backoff: TimedQueue,
    error_backoff: TimedQueue,
    /// The unschedulable and the held pods, which have the same time limit.
    unschedulable: TimedQueue,
    gated_count: usize,
    event_index: EventIndex,
    in_flight: InFlightPods,
    next_sequence: u64,
    arrivals: IncomingPodCounts,
    rejections: UnschedulablePodCounts,
    hint_timer: QueueingHintTimer,
    /// The cluster state that PreEnqueue plugins can read.
    gate_view: GateView,
}

impl SchedulingQueue {
    /// An empty queue for the pods of `profiles`.
    pub fn new(config: QueueConfig, profiles: impl IntoIterator<Item = Arc<Profile>>) -> Self {
        Self {
            in_flight: InFlightPods::new(config.max_events),
            config,
            profiles: profiles.into_iter().collect(),
            pods: HashMap::new(),
            active: ActiveQueue::default(),
            backoff: TimedQueue::default(),
            error_backoff: TimedQueue::default(),
            unschedulable: TimedQueue::default(),
            gated_count: 0,
            event_index: EventIndex::default(),
            next_sequence: 0,
            arrivals: IncomingPodCounts::default(),
            rejections: UnschedulablePodCounts::default(),
            hint_timer: QueueingHintTimer::default(),
            gate_view: GateView::default(),
        }
    }

    /// Records the latency of queueing hints in `metrics`.
    pub fn with_metrics(self, metrics: Box<dyn HintMetrics>) -> Self {
        Self { hint_timer: QueueingHintTimer::new(metrics), ..self }
    }

    /// Sets the DRA and gang scheduling state that PreEnqueue plugins read. Gated pods are re-evaluated
    /// against it only when an event requeues them.
    pub fn set_gate_view(&mut self, view: GateView) {
        self.gate_view = view;
    }

    /// Adds or updates a pending pod; returns whether it is new.
    pub fn upsert(&mut self, pod: Arc<PodInfo>, now: Instant) -> bool {
        if self.in_flight.contains(&pod.key) {
            self.in_flight.update(pod);
            return false;
        }
        let Some(entry) = self.pods.get_mut(&pod.key) else {
            self.enqueue(QueuedPod::new(pod, now), POD_ADDED, now);
            return true;
        };

        let old = std::mem::replace(&mut entry.queued.pod, Arc::clone(&pod));
        let sub_queue = entry.sub_queue;
        let mut queued = entry.queued.clone();
        let event = ClusterEvent::PodUpdated { old: Arc::clone(&old), new: pod };

        let should_requeue = match sub_queue {
            // The heap is ordered by priority, so a pod whose priority changed is reinserted.
            SubQueue::Active => old.priority != queued.pod.priority,
            SubQueue::Backoff { .. } | SubQueue::ErrorBackoff { .. } | SubQueue::Held { .. } => false,
            SubQueue::Unschedulable { .. } => self.is_worth_requeuing(&queued, &event),
            // The update may have removed a gate, which only the PreEnqueue plugins can tell.
            SubQueue::Gated => true,
        };
        if should_requeue {
            self.take(&old.key);
            if sub_queue == SubQueue::Gated {
                // Time spent gated does not count towards scheduling latency.
                queued.added_at = now;
            }
            self.enqueue(queued, event.label(), now);
        }
        false
    }

    /// Removes a pod that is deleted, bound or no longer this scheduler's; returns whether it was queued.
    pub fn remove(&mut self, key: &str) -> bool {
        let was_queued = self.take(key).is_some();
        self.done(key);
        was_queued
    }

    /// Pops the next pod. Its outcome must be reported with [`done`](Self::done) or [`fail`](Self::fail).
    pub fn pop(&mut self, now: Instant) -> Option<QueuedPod> {
        self.flush(now);

        // A scheduler that would otherwise be idle ends a pod's backoff early.
        let key = self.pop_active().or_else(|| self.backoff.first_key())?;
        let mut queued = self.take(&key)?.queued;
        queued.attempts += 1;
        self.in_flight.insert(key, Arc::clone(&queued.pod));
        Some(queued)
    }

    /// Pops the key of the first active pod, skipping stale heap entries.
    fn pop_active(&mut self) -> Option<Arc<str>> {
        while let Some(ActiveQueueEntry { queued, sequence, .. }) = self.active.pop() {
            if self.pods.get(&queued.pod.key).is_some_and(|entry| entry.sequence == sequence) {
                return Some(Arc::clone(&queued.pod.key));
            }
        }
        None
    }

    /// Reports that a popped pod was scheduled.
    pub fn done(&mut self, key: &str) {
        let was_in_flight = self.in_flight.remove(key).is_some();
        if was_in_flight {
            self.in_flight.drop_unneeded_events();
        }
    }

    /// Reports that a popped pod was not scheduled: it waits for an event relevant to one of `rejected_by` or, if that
    /// is empty, for its backoff to expire. A pod that was removed in the meantime is dropped.
    #[doc(alias = "AddUnschedulableIfNotPresent")]
    pub fn fail(&mut self, mut queued: QueuedPod, rejected_by: Vec<&'static str>, now: Instant) {
        let Some(InFlightPod { pod, first_event }) = self.in_flight.remove(&queued.pod.key) else { return };
        self.record_failed_attempt(&mut queued, pod, rejected_by, now);

        let missed_helpful_event = match self.in_flight.events_from(first_event) {
            Some(mut events) => events.any(|event| self.is_worth_requeuing(&queued, event)),
            // Some events were dropped, and any of them might have helped.
            None => true,
        };
        if queued.rejected_by.is_empty() || missed_helpful_event {
            self.enqueue(queued, SCHEDULE_ATTEMPT_FAILURE, now);
        } else {
            self.put(queued, SubQueue::Unschedulable { since: now }, SCHEDULE_ATTEMPT_FAILURE);
        }
        self.in_flight.drop_unneeded_events();
    }

    /// Parks a popped pod while its victims are preempted: it ignores all events until [`release`](Self::release).
    /// Otherwise each deleted victim would needlessly requeue every pod that is waiting for its own victims.
    pub fn hold(&mut self, mut queued: QueuedPod, rejected_by: Vec<&'static str>, now: Instant) {
        let Some(InFlightPod { pod, .. }) = self.in_flight.remove(&queued.pod.key) else { return };
        self.record_failed_attempt(&mut queued, pod, rejected_by, now);

        self.put(queued, SubQueue::Held { since: now }, SCHEDULE_ATTEMPT_FAILURE);
        self.in_flight.drop_unneeded_events();
    }

    /// Starts the backoff of a pod whose attempt has failed, and brings it up to its `latest` version.
    fn record_failed_attempt(
        &mut self,
        queued: &mut QueuedPod,
        latest: Arc<PodInfo>,
        rejected_by: Vec<&'static str>,
        now: Instant,
    ) {
        // A pod that was recreated under the same name does not inherit the backoff.
        if latest.uid != queued.pod.uid {
            queued.attempts = 0;
        }
        self.active.record_failure(latest.namespace(), now);

        queued.pod = latest;
        queued.queued_at = now;
        queued.backoff_until = now + self.config.backoff(queued.attempts);
        queued.rejected_by = rejected_by;
    }

    /// Requeues a preemptor that [`hold`](Self::hold) parked until its victims were evicted.
    pub fn release(&mut self, key: &str, now: Instant) {
        if self.is_held(key) {
            self.requeue(key, FORCE_ACTIVATE, now);
        }
    }

    /// Requeues a preemptor that [`hold`](Self::hold) parked, after its preemption failed. The pod is retried
    /// only after its backoff, even if no other pod is waiting.
    pub fn give_up(&mut self, key: &str, now: Instant) {
        if !self.is_held(key) {
            return;
        }
        let Some(QueueEntry { queued, .. }) = self.take(key) else { return };

        // A pod that no plugin rejected gets the error backoff, which never ends early.
        self.enqueue(QueuedPod { rejected_by: Vec::new(), ..queued }, SCHEDULE_ATTEMPT_FAILURE, now);
    }

    fn is_held(&self, key: &str) -> bool {
        self.pods.get(key).is_some_and(|entry| matches!(entry.sub_queue, SubQueue::Held { .. }))
    }

    /// Requeues a pod whose binding failed, with backoff, unless the queue has a pod with its key by now.
    pub fn retry(&mut self, queued: QueuedPod, now: Instant) {
        if self.pods.contains_key(&queued.pod.key) || self.in_flight.contains(&queued.pod.key) {
            return;
        }

        let backoff_until = now + self.config.backoff(queued.attempts);
        let queued = QueuedPod { queued_at: now, backoff_until, rejected_by: Vec::new(), ..queued };
        self.enqueue(queued, SCHEDULE_ATTEMPT_FAILURE, now);
    }

    /// Requeues the pods that `event` may make schedulable, in insertion order across all sub-queues.
    #[doc(alias = "MoveAllToActiveOrBackoffQueue")]
    pub fn on_event(&mut self, event: &ClusterEvent, now: Instant) {
        // The keys are collected first, because requeuing a pod changes the index.
        let mut to_requeue = Vec::new();
        for key in self.event_index.pods(event.kind()) {
            if let Some(entry) = self.pods.get(key)
                && self.is_worth_requeuing(&entry.queued, event)
            {
                to_requeue.push(Arc::clone(key));
            }
        }
        for key in to_requeue {
            self.requeue(&key, event.label(), now);
        }

        if !self.in_flight.is_empty() {
            self.in_flight.record_event(event.clone());
        }
    }

    /// Requeues pods whose backoff has expired, and pods that have been unschedulable for too long.
    pub fn flush(&mut self, now: Instant) {
        while let Some(key) = self.backoff.first_due(now) {
            self.requeue(&key, BACKOFF_COMPLETE, now);
        }
        while let Some(key) = self.error_backoff.first_due(now) {
            self.requeue(&key, BACKOFF_COMPLETE, now);
        }

        // If the scheduler's clock started less than `max_unschedulable` ago, no pod can have been
        // unschedulable for that long.
        let Some(cutoff) = now.checked_sub(self.config.max_unschedulable) else { return };
        while let Some(key) = self.unschedulable.first_due(cutoff) {
            self.requeue(&key, UNSCHEDULABLE_TIMEOUT, now);
        }
    }

    /// The next time at which [`flush`](Self::flush) has a pod to requeue.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        let timeout = self.unschedulable.first_time().map(|since| since + self.config.max_unschedulable);
        let deadlines = [self.backoff.first_time(), self.error_backoff.first_time(), timeout];
        deadlines.into_iter().flatten().min()
    }

    /// The number of pods in each part of the queue.
    #[must_use]
    pub fn sizes(&self) -> QueueSizes {
        let backoff = self.backoff.len() + self.error_backoff.len();
        let unschedulable = self.unschedulable.len();
        let gated = self.gated_count;
        // The active queue's own length would include its stale entries.
        let active = self.pods.len() - backoff - unschedulable - gated;
        QueueSizes { active, backoff, unschedulable, gated, in_flight: self.in_flight.len() }
    }

    /// Whether a pod can be popped without waiting.
    #[must_use]
    pub fn has_active(&self) -> bool {
        !self.active.is_empty() || !self.backoff.is_empty()
    }

    /// Returns how many pods entered each queue, by event, since the last call.
    pub fn take_arrivals(&mut self) -> BTreeMap<QueueArrival, u64> {
        self.arrivals.take()
    }

    /// Returns the number of queued pods that each plugin rejected, if any count has changed since the last call.
    pub fn take_rejections(&mut self) -> impl Iterator<Item = RejectedPods> {
        self.rejections.take_changed()
    }

    /// The names of the events kept for in-flight pods, one per event.
    pub fn kept_events(&self) -> impl Iterator<Item = &'static str> {
        self.in_flight.events().map(ClusterEvent::label)
    }

    fn requeue(&mut self, key: &str, cause: &'static str, now: Instant) {
        if let Some(entry) = self.take(key) {
            self.enqueue(entry.queued, cause, now);
        }
    }

    /// Adds a pod to the gated, backoff or active queue, depending on the PreEnqueue plugins and its backoff.
    fn enqueue(&mut self, mut queued: QueuedPod, cause: &'static str, now: Instant) {
        let Some(index) = self.profile_index(&queued.pod) else { return };

        if let Err((plugin, _)) = self.profiles[index].run_pre_enqueue(&queued.pod, &self.gate_view) {
            // The queueing hints of the gating plugin decide which events check the pod again.
            queued.rejected_by = vec![plugin];
            self.put(queued, SubQueue::Gated, cause);
            return;
        }

        let until = queued.backoff_until;
        let sub_queue = if until <= now {
            SubQueue::Active
        } else if queued.rejected_by.is_empty() {
            SubQueue::ErrorBackoff { until }
        } else {
            SubQueue::Backoff { until }
        };
        self.put(queued, sub_queue, cause);
    }

    /// Adds a pod to a sub-queue, and to the index and counts that go with it. [`take`](Self::take) undoes this.
    fn put(&mut self, queued: QueuedPod, sub_queue: SubQueue, cause: &'static str) {
        let Some(index) = self.profile_index(&queued.pod) else { return };
        let profile = &self.profiles[index];
        let key = Arc::clone(&queued.pod.key);
        let sequence = self.next_sequence;
        self.next_sequence += 1;

        self.rejections.increment(index, &queued.rejected_by);
        self.arrivals.increment(sub_queue.name(), cause);
        if sub_queue.waits_for_events() {
            self.event_index.insert(sequence, &queued, profile);
        }

        match sub_queue {
            SubQueue::Active => {
                let profile = Arc::clone(profile);
                self.active.push(ActiveQueueEntry { queued: queued.clone(), sequence, profile });
            }
            SubQueue::Backoff { until } => self.backoff.insert(until, sequence, &key),
            SubQueue::ErrorBackoff { until } => self.error_backoff.insert(until, sequence, &key),
            SubQueue::Unschedulable { since } | SubQueue::Held { since } => {
                self.unschedulable.insert(since, sequence, &key);
            }
            SubQueue::Gated => self.gated_count += 1,
        }
        self.pods.insert(key, QueueEntry { queued, sub_queue, sequence });
    }

    /// Removes a pod from whichever sub-queue it is in.
    fn take(&mut self, key: &str) -> Option<QueueEntry> {
        let entry = self.pods.remove(key)?;

        if !entry.queued.rejected_by.is_empty()
            && let Some(index) = self.profile_index(&entry.queued.pod)
        {
            self.rejections.decrement(index, &entry.queued.rejected_by);
        }
        if entry.sub_queue.waits_for_events() {
            self.event_index.remove(entry.sequence);
        }

        match entry.sub_queue {
            // A heap cannot remove an entry cheaply, so it stays until `pop_active` skips it.
            SubQueue::Active => {}
            SubQueue::Backoff { until } => self.backoff.remove(until, entry.sequence),
            SubQueue::ErrorBackoff { until } => self.error_backoff.remove(until, entry.sequence),
            SubQueue::Unschedulable { since } | SubQueue::Held { since } => {
                self.unschedulable.remove(since, entry.sequence);
            }
            SubQueue::Gated => self.gated_count -= 1,
        }
        Some(entry)
    }

    fn profile_index(&self, pod: &PodInfo) -> Option<usize> {
        self.profiles.iter().position(|profile| profile.scheduler_name == pod.scheduler_name())
    }

    /// Whether the queueing hint of any plugin that rejected the pod says that `event` may help it.
    fn is_worth_requeuing(&self, queued: &QueuedPod, event: &ClusterEvent) -> bool {
        let Some(index) = self.profile_index(&queued.pod) else { return false };
        if queued.rejected_by.is_empty() {
            return true;
        }

        for plugin in &queued.rejected_by {
            // Without hints, any event may help.
            let Some(hints) = self.profiles[index].queueing_hints(plugin) else { return true };
            let hint = self.hint_timer.time(plugin, event, || hints.hint(&queued.pod, event));
            if hint == Hint::Queue {
                return true;
            }
        }
        false
    }
}
