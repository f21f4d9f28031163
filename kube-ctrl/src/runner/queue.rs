//! A deduplicating work queue with delayed adds and per-key exponential backoff.

use super::Key;
use super::occupancy::QueueOccupancy;
use super::ready_keys::ReadyKeys;
use super::retries::Retries;
use crate::Clock;
use crate::metrics::{InFlightDurations, Metrics, WorkQueueMetrics};
use kube::api::ApiResource;
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The workers beyond [`Reconcile::workers`](super::Reconcile::workers) that take only the keys of namespaces without
/// a running key. A namespace whose requests hang, as behind a broken webhook, thus never holds all workers.
const SPARE_WORKERS: usize = 3;

/// A deduplicating work queue. A key is handed to one worker at a time; a key added while it is being processed is
/// requeued when the worker is done. Namespaces take turns, and the keys of one namespace keep their order.
///
/// The queued keys are bounded in number and in bytes. A key that finds the queue full is dropped. The runner then
/// requeues the keys of everything that the controller watches, as room becomes available, so nothing is lost.
#[doc(alias = "workqueue")]
#[derive(Debug)]
pub struct Queue {
    state: Mutex<WorkQueueState>,
    wake: Notify,
    full: Notify,
    capacity: usize,
    metrics: WorkQueueMetrics,
    /// The resource whose objects the keys name, if the controller has a primary kind.
    pub(super) primary: OnceLock<ApiResource>,
}

// The queue shares only metric counters with other code, so a panic cannot leave shared state inconsistent.
impl std::panic::UnwindSafe for Queue {}

/// The phase of a key that a worker has taken.
#[derive(Clone, Copy, Debug)]
enum Processing {
    Running {
        since: Instant,
    },
    /// The worker is done, but the key is withheld from the workers until its cooldown ends.
    CoolingDown,
}

impl Processing {
    fn running_for(self) -> Option<Duration> {
        match self {
            Self::Running { since } => Some(since.elapsed()),
            Self::CoolingDown => None,
        }
    }
}

#[derive(Debug, Default)]
struct WorkQueueState {
    ready: ReadyKeys,
    /// The time at which each queued key was added.
    waiting: HashMap<Key, Instant>,
    occupancy: QueueOccupancy,
    /// The keys that do not become ready when they are added, until they are released.
    processing: HashMap<Key, Processing>,
    /// The processed keys that are withheld from the workers for a cooldown, ordered by the time at which it ends.
    cooling_down: BTreeSet<(Instant, Key)>,
    delayed: BTreeSet<(Instant, Key)>,
    delayed_occupancy: QueueOccupancy,
    /// The time at which each delayed key becomes ready.
    ready_at: HashMap<Key, Instant>,
    retries: Retries,
    overflowed: bool,
    closed: bool,
}

impl Queue {
    /// Creates an empty queue that holds at most `capacity` keys.
    #[cfg(test)]
    pub(crate) fn new(capacity: usize) -> Self {
        Self::with_metrics(capacity, WorkQueueMetrics::default())
    }

    /// Creates an empty queue that records workqueue metrics.
    pub(crate) fn with_metrics(capacity: usize, metrics: WorkQueueMetrics) -> Self {
        Self {
            state: Mutex::default(),
            wake: Notify::new(),
            full: Notify::new(),
            capacity,
            metrics,
            primary: OnceLock::new(),
        }
    }

    /// Exposes the work in progress, without keeping the queue alive.
    pub(crate) fn register_metrics(self: &Arc<Self>, name: &'static str, metrics: &Metrics) {
        let queue = Arc::downgrade(self);
        let read = move || queue.upgrade().map(|queue| queue.in_flight_durations()).unwrap_or_default();
        metrics.register_queue(name, InFlightDurations(Box::new(read)));
    }

    /// Keeps workers spare for idle namespaces, and returns the number of workers to run with them.
    pub(crate) fn add_spare_workers(&self, workers: usize) -> usize {
        self.state.lock().ready.regular_workers = Some(workers);
        workers + SPARE_WORKERS
    }

    /// Adds a key for immediate processing.
    pub fn add(&self, key: Key) {
        let mut state = self.state.lock();
        self.push(&mut state, key);
        // A key that is being processed is not ready, so there is no need to wake a worker for it.
        if state.ready.can_pop() {
            self.wake.notify_one();
        }
    }

    /// Adds a key after a delay. If it is already waiting for a later time, the earlier one wins.
    pub fn add_after(&self, key: Key, delay: Duration) {
        self.metrics.retries.inc();
        if delay.is_zero() {
            return self.add(key);
        }
        if !self.state.lock().delay(key, Instant::now() + delay, self.capacity) {
            self.full.notify_one();
        }
        self.wake.notify_one();
    }

    /// Adds a key after its backoff: 5 ms, doubled with each call since the last [`Queue::forget`], up to 1000 s.
    pub(crate) fn add_rate_limited(&self, key: Key) {
        let delay = self.state.lock().retries.next_delay(&key);
        self.add_after(key, delay);
    }

    /// Adds a failed key after its backoff, or later if many keys of its namespace fail, but within `max_backoff`.
    pub(super) fn add_failed(&self, key: Key, max_backoff: Duration) {
        let delay = {
            let retries = &mut self.state.lock().retries;
            retries.next_delay(&key).max(retries.pace(&key)).min(max_backoff)
        };
        self.add_after(key, delay);
    }

    /// Makes every delayed key ready whenever the wall clock jumps, since most delays end at a wall-clock
    /// time. Never returns.
    pub(crate) async fn follow(&self, clock: Clock) {
        let mut last_step = clock.step();
        loop {
            clock.stepped_since(last_step).await;
            last_step = clock.step();
            let mut state = self.state.lock();
            let last = state.delayed.last().map_or_else(Instant::now, |(at, _)| *at);
            while let Some(key) = state.pop_due(last) {
                self.push(&mut state, key);
            }
            self.wake.notify_one();
        }
    }

    /// Counts a failure, and returns the number counted since the last [`Queue::forget`].
    pub(super) fn count_failure(&self, key: &Key) -> u32 {
        self.state.lock().retries.count_failure(key)
    }

    /// Whether so many keys of a namespace fail that their retries are paced.
    pub(super) fn has_many_failing_keys(&self, namespace: &str) -> bool {
        self.state.lock().retries.has_many_failing_keys(namespace)
    }

    /// Resets the backoff of a key.
    pub(crate) fn forget(&self, key: &Key) {
        self.state.lock().retries.forget(key);
    }

    /// Waits for the next key, or returns `None` once the queue is closed. Cancel safe.
    pub(crate) async fn next(&self) -> Option<Key> {
        loop {
            // The block ends the lock before the wait.
            let deadline = {
                let mut state = self.state.lock();
                if state.closed {
                    return None;
                }

                self.fire_timers(&mut state);
                if let Some(key) = self.take_ready(&mut state) {
                    return Some(key);
                }
                state.next_deadline()
            };

            match deadline {
                None => self.wake.notified().await,
                Some(at) => {
                    // A timeout only means that a key is due, which the next pass finds.
                    let _ = tokio::time::timeout_at(at, self.wake.notified()).await;
                }
            }
        }
    }

    /// Releases the keys whose cooldown has ended, and adds those whose delay has elapsed.
    fn fire_timers(&self, state: &mut WorkQueueState) {
        let now = Instant::now();
        while let Some(key) = state.pop_cooled_down(now) {
            state.release(&key);
        }
        while let Some(key) = state.pop_due(now) {
            self.push(state, key);
        }
    }

    /// Takes the next ready key for a worker.
    fn take_ready(&self, state: &mut WorkQueueState) -> Option<Key> {
        let (key, waited) = state.pop()?;
        self.metrics.depth.dec();
        self.metrics.queue_duration.observe(waited.as_secs_f64());

        // `Notify` stores only one permit, so each worker wakes the next while keys are ready.
        if state.ready.can_pop() {
            self.wake.notify_one();
        }
        Some(key)
    }

    /// Marks a key as processed.
    #[cfg(test)]
    pub(crate) fn done(&self, key: &Key) {
        self.done_with_cooldown(key, Duration::ZERO);
    }

    /// Marks a key as processed, and withholds it from the workers for `cooldown`.
    pub(crate) fn done_with_cooldown(&self, key: &Key, cooldown: Duration) {
        let mut state = self.state.lock();
        if let Some(phase) = state.processing.get_mut(key)
            && let Processing::Running { since } = *phase
        {
            *phase = Processing::CoolingDown;
            state.ready.finish(key);
            self.metrics.work_duration.observe(since.elapsed().as_secs_f64());
        }
        if cooldown.is_zero() {
            state.release(key);
        } else {
            state.cooling_down.insert((Instant::now() + cooldown, key.clone()));
        }
        drop(state);
        self.wake.notify_one();
    }

    /// Closes the queue. Every pending and future [`Queue::next`] returns `None`.
    pub(crate) fn close(&self) {
        self.state.lock().closed = true;
        self.wake.notify_waiters();
        self.wake.notify_one();
    }

    /// Whether the queue has dropped keys for lack of capacity since the last call.
    pub(crate) fn take_overflowed(&self) -> bool {
        std::mem::take(&mut self.state.lock().overflowed)
    }

    /// Waits until the queue has overflowed and dropped keys.
    pub(super) async fn wait_for_overflow(&self) {
        while !self.take_overflowed() {
            self.full.notified().await;
        }
    }

    /// Whether the queue is at most half full, which leaves headroom for regular watch events.
    pub(super) fn has_room(&self) -> bool {
        self.state.lock().occupancy.is_at_most_half_full(self.capacity)
    }

    /// Returns the number of queued keys, excluding delayed keys.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.state.lock().waiting.len()
    }

    /// Returns the elapsed processing time of each in-flight key.
    pub(crate) fn in_flight_durations(&self) -> Vec<Duration> {
        self.state.lock().processing.values().filter_map(|phase| phase.running_for()).collect()
    }

    fn push(&self, state: &mut WorkQueueState, key: Key) {
        if state.push(key, self.capacity) {
            self.metrics.adds.inc();
            self.metrics.depth.inc();
        } else if state.overflowed {
            self.full.notify_one();
        }
    }
}

impl WorkQueueState {
    /// Adds a key. Returns false if the key is already queued or the queue is full.
    fn push(&mut self, key: Key, capacity: usize) -> bool {
        if self.waiting.contains_key(&key) {
            return false;
        }
        if !self.occupancy.try_reserve(&key, capacity) {
            self.overflowed = true;
            return false;
        }
        self.waiting.insert(key.clone(), Instant::now());
        if !self.processing.contains_key(&key) {
            self.ready.push(key);
        }
        true
    }

    /// Removes the next ready key and returns it with its time in the queue.
    fn pop(&mut self) -> Option<(Key, Duration)> {
        let key = self.ready.pop()?;
        self.occupancy.release(&key);
        let waited = self.waiting.remove(&key).map(|since| since.elapsed()).unwrap_or_default();
        self.processing.insert(key.clone(), Processing::Running { since: Instant::now() });
        Some((key, waited))
    }

    /// Returns the earliest time at which a delay or a cooldown ends.
    fn next_deadline(&self) -> Option<Instant> {
        let earliest = [self.delayed.first(), self.cooling_down.first()];
        earliest.into_iter().flatten().map(|(at, _)| *at).min()
    }

    /// Ends a key's processing, and makes the key ready if it was added again meanwhile.
    fn release(&mut self, key: &Key) {
        self.processing.remove(key);
        if self.waiting.contains_key(key) {
            self.ready.push(key.clone());
        }
    }

    /// Removes and returns a key that was withheld from the workers after processing, and whose cooldown has ended.
    fn pop_cooled_down(&mut self, now: Instant) -> Option<Key> {
        pop_expired(&mut self.cooling_down, now)
    }

    /// Schedules a key to be added at `at`. Returns false if too many keys are delayed.
    fn delay(&mut self, key: Key, at: Instant, capacity: usize) -> bool {
        if let Some(scheduled) = self.ready_at.get(&key).copied() {
            // A key has only one deadline, the earliest, and keeps the room that it has reserved.
            if scheduled <= at {
                return true;
            }
            self.delayed.remove(&(scheduled, key.clone()));
        } else {
            let has_room = self.delayed_occupancy.try_reserve(&key, capacity);
            if !has_room {
                // The key is dropped. If its object is gone it never returns, and nothing would free its backoff.
                self.overflowed = true;
                self.retries.forget(&key);
                return false;
            }
        }

        self.ready_at.insert(key.clone(), at);
        self.delayed.insert((at, key));
        true
    }

    /// Removes and returns a key whose delay has elapsed.
    fn pop_due(&mut self, now: Instant) -> Option<Key> {
        let key = pop_expired(&mut self.delayed, now)?;
        self.ready_at.remove(&key);
        self.delayed_occupancy.release(&key);
        Some(key)
    }
}

/// Removes and returns the key with the earliest deadline, if that has passed.
fn pop_expired(deadlines: &mut BTreeSet<(Instant, Key)>, now: Instant) -> Option<Key> {
    let (deadline, _) = deadlines.first()?;
    if *deadline > now {
        return None;
    }
    deadlines.pop_first().map(|(_, key)| key)
}
