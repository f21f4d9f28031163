//! The implementation of [`SchedulingQueue`].

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use tokio::time::Instant;

use super::active_entry::ActiveQueueEntry;
use super::active_queue::ActiveQueue;
use super::arrivals::IncomingPodCounts;
use super::arrivals::QueueArrival;
use super::hints::{HintMetrics, QueueingHintTimer};
use super::rejections::{RejectedPods, UnschedulablePodCounts};
use super::{QueueConfig, QueuedPod};
use crate::framework::event::POD_ADDED;
use crate::framework::{ClusterEvent, EventKind, Hint, Profile};
use crate::pod::PodInfo;
use crate::snapshot::GateView;

/// Upstream's event label for a pod that is requeued after a failed scheduling attempt.
const SCHEDULE_ATTEMPT_FAILURE: &str = "ScheduleAttemptFailure";
/// Upstream's event label for a preemptor that is requeued once it stops waiting for its victims.
const FORCE_ACTIVATE: &str = "ForceActivate";

/// The sub-queue that a pending pod is in. The instants are part of the keys of the ordered maps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SubQueue {
    Active,
    /// The pod was requeued by an event before its backoff expired. It is popped early when the active queue
    /// is empty.
    Backoff(Instant),
    /// The pod is backing off after an error. It is never popped early, because an immediate retry would
    /// repeat the error.
    ErrorBackoff(Instant),
    Unschedulable(Instant),
    /// The pod is waiting for its preemption victims to be evicted: see [`SchedulingQueue::hold`].
    Held(Instant),
    Gated,
}

impl SubQueue {
    /// The `queue` label value in metrics.
    fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Backoff(_) | Self::ErrorBackoff(_) => "backoff",
            Self::Unschedulable(_) | Self::Held(_) => "unschedulable",
            Self::Gated => "gated",
        }
    }

    /// Whether cluster events can requeue a pod in this state.
    fn waits_for_events(self) -> bool {
        matches!(self, Self::Unschedulable(_) | Self::Gated)
    }
}

#[derive(Debug)]
struct QueueEntry {
    queued: QueuedPod,
    sub_queue: SubQueue,
    sequence: u64,
}

/// A popped pod whose scheduling result has not been reported yet.
#[derive(Debug)]
struct InFlightPod {
    pod: Arc<PodInfo>,
    /// The sequence number of the first event after the pod was popped.
    since: u64,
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
    pods: HashMap<Arc<str>, QueueEntry>,
    /// The active queue. May hold stale entries, whose sequence number is not the pod's current one.
    active: ActiveQueue,
    backoff: BTreeMap<(Instant, u64), Arc<str>>,
    error_backoff: BTreeMap<(Instant, u64), Arc<str>>,
    unschedulable: BTreeMap<(Instant, u64), Arc<str>>,
    gated: usize,
    /// The pods waiting for events, by the index of each relevant `EventKind` and then by sequence number.
    /// Every assigned pod causes an event, so unaffected pods must not be scanned.
    pods_by_event_kind: [BTreeMap<u64, Arc<str>>; EventKind::ALL.len()],
    in_flight: HashMap<Arc<str>, InFlightPod>,
    events: VecDeque<ClusterEvent>,
    /// The sequence number of the event at the front of `events`.
    first_event: u64,
    next_sequence: u64,
    arrivals: IncomingPodCounts,
    rejections: UnschedulablePodCounts,
    hints: QueueingHintTimer,
    /// The cluster state that PreEnqueue plugins can read.
    view: GateView,
}

impl SchedulingQueue {
    /// An empty queue for the pods of `profiles`.
    pub fn new(config: QueueConfig, profiles: impl IntoIterator<Item = Arc<Profile>>) -> Self {
        Self {
            config,
            profiles: profiles.into_iter().collect(),
            pods: HashMap::new(),
            active: ActiveQueue::default(),
            backoff: BTreeMap::new(),
            error_backoff: BTreeMap::new(),
            unschedulable: BTreeMap::new(),
            gated: 0,
            pods_by_event_kind: Default::default(),
            in_flight: HashMap::new(),
            events: VecDeque::new(),
            first_event: 0,
            next_sequence: 0,
            arrivals: IncomingPodCounts::default(),
            rejections: UnschedulablePodCounts::default(),
            hints: QueueingHintTimer::default(),
            view: GateView::default(),
        }
    }

    /// Records the latency of queueing hints in `metrics`.
    pub fn with_metrics(self, metrics: Box<dyn HintMetrics>) -> Self {
        Self { hints: QueueingHintTimer::new(metrics), ..self }
    }

    /// Sets the DRA and gang scheduling state that PreEnqueue plugins read. Gated pods are re-evaluated
    /// against it only when an event requeues them.
    pub fn set_gate_view(&mut self, view: GateView) {
        self.view = view;
    }

    /// Adds or updates a pending pod; returns whether it is new.
    pub fn upsert(&mut self, pod: Arc<PodInfo>, now: Instant) -> bool {
        if let Some(flight) = self.in_flight.get_mut(&pod.key) {
            let old = std::mem::replace(&mut flight.pod, Arc::clone(&pod));
            self.record_in_flight_event(ClusterEvent::PodUpdated { old, new: pod });
            return false;
        }
        let Some(entry) = self.pods.get_mut(&pod.key) else {
            let queued = QueuedPod {
                pod,
                attempts: 0,
                added_at: now,
                queued_at: now,
                backoff_until: now,
                rejected_by: Vec::new(),
            };
            self.enqueue(queued, POD_ADDED, now);
            return true;
        };
        let old = std::mem::replace(&mut entry.queued.pod, Arc::clone(&pod));
        let sub_queue = entry.sub_queue;
        let mut queued = entry.queued.clone();
        let event = ClusterEvent::PodUpdated { old: Arc::clone(&old), new: pod };
        let moves = match sub_queue {
            // The heap is ordered by priority, so a pod whose priority changed is reinserted.
            SubQueue::Active => old.priority != queued.pod.priority,
            SubQueue::Backoff(_) | SubQueue::ErrorBackoff(_) | SubQueue::Held(_) => false,
            SubQueue::Unschedulable(_) => self.is_worth_requeuing(&queued, &event),
            SubQueue::Gated => true,
        };
        if moves {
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
        let key =
            self.pop_active().or_else(|| self.backoff.first_key_value().map(|(_, key)| Arc::clone(key)))?;
        let mut queued = self.take(&key)?.queued;
        queued.attempts += 1;
        let since = self.first_event + self.events.len() as u64;
        self.in_flight.insert(key, InFlightPod { pod: Arc::clone(&queued.pod), since });
        Some(queued)
    }

    /// Pops the key of the first active pod, skipping stale heap entries.
    fn pop_active(&mut self) -> Option<Arc<str>> {
        loop {
            let ActiveQueueEntry { queued, sequence, .. } = self.active.pop()?;
            if self.pods.get(&queued.pod.key).is_some_and(|entry| entry.sequence == sequence) {
                return Some(Arc::clone(&queued.pod.key));
            }
        }
    }

    /// Reports that a popped pod was scheduled.
    pub fn done(&mut self, key: &str) {
        if self.in_flight.remove(key).is_some() {
            self.drop_seen_events();
        }
    }

    /// Reports that a popped pod was not scheduled: it waits for an event relevant to one of `rejected_by` or, if that
    /// is empty, for its backoff to expire. A pod that was removed in the meantime is dropped.
    #[doc(alias = "AddUnschedulableIfNotPresent")]
    pub fn fail(&mut self, queued: QueuedPod, rejected_by: Vec<&'static str>, now: Instant) {
        let Some((queued, since)) = self.finish_attempt(queued, rejected_by, now) else { return };
        let missed = since < self.first_event;
        let seen = usize::try_from(since.saturating_sub(self.first_event)).unwrap_or(usize::MAX);
        let should_requeue =
            missed || self.events.iter().skip(seen).any(|event| self.is_worth_requeuing(&queued, event));
        if queued.rejected_by.is_empty() || should_requeue {
            self.enqueue(queued, SCHEDULE_ATTEMPT_FAILURE, now);
        } else {
            self.put(queued, SubQueue::Unschedulable(now), SCHEDULE_ATTEMPT_FAILURE);
        }
        self.drop_seen_events();
    }

    /// Parks a popped pod while its victims are preempted: it ignores all events until [`release`](Self::release).
    /// Otherwise each deleted victim would needlessly requeue every pod that is waiting for its own victims.
    pub fn hold(&mut self, queued: QueuedPod, rejected_by: Vec<&'static str>, now: Instant) {
        if let Some((queued, _)) = self.finish_attempt(queued, rejected_by, now) {
            self.put(queued, SubQueue::Held(now), SCHEDULE_ATTEMPT_FAILURE);
            self.drop_seen_events();
        }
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
        if self.is_held(key)
            && let Some(QueueEntry { queued, .. }) = self.take(key)
        {
            self.enqueue(QueuedPod { rejected_by: Vec::new(), ..queued }, SCHEDULE_ATTEMPT_FAILURE, now);
        }
    }

    fn is_held(&self, key: &str) -> bool {
        self.pods.get(key).is_some_and(|entry| matches!(entry.sub_queue, SubQueue::Held(_)))
    }

    /// Ends a pod's in-flight state and starts its backoff. Returns the pod and the sequence number of the
    /// first event since it was popped; `None` if it was removed in the meantime.
    fn finish_attempt(
        &mut self,
        mut queued: QueuedPod,
        rejected_by: Vec<&'static str>,
        now: Instant,
    ) -> Option<(QueuedPod, u64)> {
        let InFlightPod { pod, since } = self.in_flight.remove(&queued.pod.key)?;
        if pod.uid != queued.pod.uid {
            queued.attempts = 0;
        }
        self.active.record_failure(pod.namespace(), now);
        queued.pod = pod;
        queued.queued_at = now;
        queued.backoff_until = now + self.config.backoff(queued.attempts);
        queued.rejected_by = rejected_by;
        Some((queued, since))
    }

    /// Requeues a pod whose binding failed, with backoff.
    pub fn retry(&mut self, queued: QueuedPod, now: Instant) {
        if !self.pods.contains_key(&queued.pod.key) && !self.in_flight.contains_key(&queued.pod.key) {
            let backoff_until = now + self.config.backoff(queued.attempts);
            let queued = QueuedPod { queued_at: now, backoff_until, rejected_by: Vec::new(), ..queued };
            self.enqueue(queued, SCHEDULE_ATTEMPT_FAILURE, now);
        }
    }

    /// Requeues the pods that `event` may make schedulable.
    #[doc(alias = "MoveAllToActiveOrBackoffQueue")]
    pub fn on_event(&mut self, event: &ClusterEvent, now: Instant) {
        let waiting = self.pods_by_event_kind.get(event.kind() as usize).into_iter().flatten();
        let should_requeue =
            |key| self.pods.get(key).is_some_and(|entry| self.is_worth_requeuing(&entry.queued, event));
        // Requeue the affected pods in insertion order, across all sub-queues.
        let to_requeue: Vec<_> =
            waiting.map(|(_, key)| key).filter(|key| should_requeue(*key)).cloned().collect();
        for key in to_requeue {
            self.requeue(&key, event.label(), now);
        }
        if !self.in_flight.is_empty() {
            self.record_in_flight_event(event.clone());
        }
    }

    /// Requeues pods whose backoff has expired, and pods that have been unschedulable for too long.
    pub fn flush(&mut self, now: Instant) {
        while let Some(key) = first_due(&self.backoff, now).or_else(|| first_due(&self.error_backoff, now)) {
            self.requeue(&key, "BackoffComplete", now);
        }
        // If the scheduler's clock started less than `max_unschedulable` ago, no pod can have been
        // unschedulable for that long.
        let Some(since) = now.checked_sub(self.config.max_unschedulable) else { return };
        while let Some(key) = first_due(&self.unschedulable, since) {
            self.requeue(&key, "UnschedulableTimeout", now);
        }
    }

    /// The next time at which [`flush`](Self::flush) has a pod to requeue.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        let first =
            |queue: &BTreeMap<(Instant, u64), _>| queue.first_key_value().map(|((until, _), _)| *until);
        let leftover = first(&self.unschedulable).map(|since| since + self.config.max_unschedulable);
        [first(&self.backoff), first(&self.error_backoff), leftover].into_iter().flatten().min()
    }

    /// The number of pods in each part of the queue.
    #[must_use]
    pub fn sizes(&self) -> QueueSizes {
        let backoff = self.backoff.len() + self.error_backoff.len();
        let unschedulable = self.unschedulable.len();
        let gated = self.gated;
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
        self.events.iter().map(ClusterEvent::label)
    }

    fn requeue(&mut self, key: &str, cause: &'static str, now: Instant) {
        if let Some(entry) = self.take(key) {
            self.enqueue(entry.queued, cause, now);
        }
    }

    /// Adds a pod to the gated, backoff or active queue, depending on the PreEnqueue plugins and its backoff.
    fn enqueue(&mut self, mut queued: QueuedPod, cause: &'static str, now: Instant) {
        let gate = self.profile_of(&queued.pod).and_then(|profile| {
            let mut plugins = profile.plugins.iter().map(|enabled| &enabled.plugin);
            plugins
                .find(|plugin| {
                    plugin
                        .as_pre_enqueue()
                        .is_some_and(|gate| gate.pre_enqueue(&queued.pod, &self.view).is_err())
                })
                .map(|plugin| plugin.name())
        });
        let sub_queue = match gate {
            Some(plugin) => {
                queued.rejected_by = vec![plugin];
                SubQueue::Gated
            }
            None if queued.backoff_until <= now => SubQueue::Active,
            None if queued.rejected_by.is_empty() => SubQueue::ErrorBackoff(queued.backoff_until),
            None => SubQueue::Backoff(queued.backoff_until),
        };
        self.put(queued, sub_queue, cause);
    }

    fn put(&mut self, queued: QueuedPod, sub_queue: SubQueue, cause: &'static str) {
        let Some((number, profile)) = self.indexed_profile(&queued.pod) else { return };
        let profile = Arc::clone(profile);
        self.rejections.increment(number, &queued.rejected_by);
        self.arrivals.increment(sub_queue.name(), cause);
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        let key = Arc::clone(&queued.pod.key);
        if sub_queue.waits_for_events() {
            for kind in registered_events(&profile, &queued) {
                if let Some(pods) = self.pods_by_event_kind.get_mut(kind as usize) {
                    pods.insert(sequence, Arc::clone(&key));
                }
            }
        }
        match sub_queue {
            SubQueue::Active => {
                self.active.push(ActiveQueueEntry { queued: queued.clone(), sequence, profile })
            }
            SubQueue::Backoff(until) => drop(self.backoff.insert((until, sequence), Arc::clone(&key))),
            SubQueue::ErrorBackoff(until) => {
                drop(self.error_backoff.insert((until, sequence), Arc::clone(&key)))
            }
            SubQueue::Unschedulable(since) | SubQueue::Held(since) => {
                self.unschedulable.insert((since, sequence), Arc::clone(&key));
            }
            SubQueue::Gated => self.gated += 1,
        }
        self.pods.insert(key, QueueEntry { queued, sub_queue, sequence });
    }

    fn take(&mut self, key: &str) -> Option<QueueEntry> {
        let entry = self.pods.remove(key)?;
        let was_rejected = !entry.queued.rejected_by.is_empty();
        if let (true, Some((number, _))) = (was_rejected, self.indexed_profile(&entry.queued.pod)) {
            self.rejections.decrement(number, &entry.queued.rejected_by);
        }
        match entry.sub_queue {
            SubQueue::Backoff(until) => drop(self.backoff.remove(&(until, entry.sequence))),
            SubQueue::ErrorBackoff(until) => drop(self.error_backoff.remove(&(until, entry.sequence))),
            SubQueue::Unschedulable(since) | SubQueue::Held(since) => {
                self.unschedulable.remove(&(since, entry.sequence));
            }
            SubQueue::Gated => self.gated -= 1,
            SubQueue::Active => {}
        }
        if entry.sub_queue.waits_for_events() {
            self.pods_by_event_kind.iter_mut().for_each(|pods| drop(pods.remove(&entry.sequence)));
        }
        Some(entry)
    }

    fn profile_of(&self, pod: &PodInfo) -> Option<&Arc<Profile>> {
        self.indexed_profile(pod).map(|(_, profile)| profile)
    }

    fn indexed_profile(&self, pod: &PodInfo) -> Option<(usize, &Arc<Profile>)> {
        let mut profiles = self.profiles.iter().enumerate();
        profiles.find(|(_, profile)| profile.scheduler_name == pod.scheduler_name())
    }

    /// Whether the queueing hint of any plugin that rejected the pod says that `event` may help it.
    fn is_worth_requeuing(&self, queued: &QueuedPod, event: &ClusterEvent) -> bool {
        let Some(profile) = self.profile_of(&queued.pod) else { return false };
        let hints_queue = |name: &&'static str| {
            let hints = profile.plugin(name).and_then(|plugin| plugin.as_queueing_hints());
            hints.is_none_or(|hints| {
                self.hints.time(name, event, || hints.hint(&queued.pod, event)) == Hint::Queue
            })
        };
        queued.rejected_by.is_empty() || queued.rejected_by.iter().any(hints_queue)
    }

    fn record_in_flight_event(&mut self, event: ClusterEvent) {
        self.events.push_back(event);
        if self.events.len() > self.config.max_events {
            self.events.pop_front();
            self.first_event += 1;
        }
    }

    fn drop_seen_events(&mut self) {
        let end = self.first_event + self.events.len() as u64;
        let needed = self.in_flight.values().map(|flight| flight.since).min().unwrap_or(end);
        while self.first_event < needed && self.events.pop_front().is_some() {
            self.first_event += 1;
        }
    }
}

/// Returns the first pod of a time-ordered queue, if it is due at `now`.
fn first_due(queue: &BTreeMap<(Instant, u64), Arc<str>>, now: Instant) -> Option<Arc<str>> {
    queue.first_key_value().filter(|((until, _), _)| *until <= now).map(|(_, key)| Arc::clone(key))
}

/// Returns the event kinds registered by the plugins that rejected the pod, possibly with duplicates.
fn registered_events(profile: &Profile, queued: &QueuedPod) -> impl Iterator<Item = EventKind> {
    let events_of = move |name: &&'static str| {
        let hints = profile.plugin(name).and_then(|plugin| plugin.as_queueing_hints());
        hints.map_or(EventKind::ALL, |hints| hints.events())
    };
    queued.rejected_by.iter().flat_map(events_of).copied()
}
