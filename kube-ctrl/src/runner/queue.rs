//! A deduplicating queue of keys with delays and exponential back-off per key.

use super::Key;
use super::load::Load;
use crate::Clock;
use crate::metrics::Counted;
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The first retry comes after this time, each further one after twice the previous.
const BASE_DELAY: Duration = Duration::from_millis(5);
/// No retry waits longer.
const MAX_DELAY: Duration = Duration::from_secs(1000);

/// A deduplicating work queue. A key is handed to one worker at a time; a key added while it is being processed is
/// requeued when the worker is done.
///
/// The queued keys are bounded in number and in bytes. A key that finds the queue full is dropped and
/// [`Queue::overflowed`] becomes true. The runner then requeues the keys of everything that the controller watches, as
/// room becomes available, so nothing is lost.
#[doc(alias = "workqueue")]
#[derive(Debug)]
pub struct Queue {
    state: Mutex<State>,
    wake: Notify,
    full: Notify,
    capacity: usize,
    counted: Counted,
}

// All that it shares with others are counts.
impl std::panic::UnwindSafe for Queue {}

#[derive(Debug, Default)]
struct State {
    ready: VecDeque<Key>,
    /// Since when each key waits.
    waiting: HashMap<Key, Instant>,
    load: Load,
    /// Since when each key is worked on; none for one that rests.
    working: HashMap<Key, Option<Instant>>,
    /// When the rest of each key is over.
    resting: BTreeSet<(Instant, Key)>,
    delayed: BTreeSet<(Instant, Key)>,
    delayed_load: Load,
    /// When each delayed key is due.
    dues: HashMap<Key, Instant>,
    failures: HashMap<Key, u32>,
    overflowed: bool,
    closed: bool,
}

impl Queue {
    /// An empty queue for at most `capacity` waiting keys.
    pub fn new(capacity: usize) -> Self {
        Self::counted(capacity, Counted::default())
    }

    /// The same, counted by somebody.
    pub(crate) fn counted(capacity: usize, counted: Counted) -> Self {
        Self { state: Mutex::default(), wake: Notify::new(), full: Notify::new(), capacity, counted }
    }

    /// Adds a key to be worked on as soon as possible.
    pub fn add(&self, key: Key) {
        let mut state = self.state.lock();
        self.push(&mut state, key);
        // A key that is worked on is nothing to wake anybody for.
        if !state.ready.is_empty() {
            self.wake.notify_one();
        }
    }

    /// Adds a key after a delay. If it is already waiting for a later time, the earlier one wins.
    pub fn add_after(&self, key: Key, delay: Duration) {
        self.counted.retries.inc();
        if delay.is_zero() {
            return self.add(key);
        }
        if !self.state.lock().delay(key, Instant::now() + delay, self.capacity) {
            self.full.notify_one();
        }
        self.wake.notify_one();
    }

    /// Adds a key after its backoff: 5 ms, doubled with each call since the last [`Queue::forget`], up to 1000 s.
    pub fn add_rate_limited(&self, key: Key) {
        let delay = {
            let mut state = self.state.lock();
            let failures = state.failures.entry(key.clone()).or_default();
            let delay =
                BASE_DELAY.saturating_mul(1u32.checked_shl(*failures).unwrap_or(u32::MAX)).min(MAX_DELAY);
            *failures = failures.saturating_add(1);
            delay
        };
        self.add_after(key, delay);
    }

    /// Makes every delayed key due whenever `clock` is stepped, since most delays end at a wall-clock time. Never
    /// returns.
    pub async fn follow(&self, clock: Clock) {
        let mut known = clock.step();
        loop {
            clock.stepped_since(known).await;
            known = clock.step();
            let mut state = self.state.lock();
            let last = state.delayed.last().map_or_else(Instant::now, |(at, _)| *at);
            while let Some(key) = state.due(last) {
                self.push(&mut state, key);
            }
            self.wake.notify_one();
        }
    }

    /// Resets the backoff of a key.
    pub fn forget(&self, key: &Key) {
        self.state.lock().failures.remove(key);
    }

    /// The next key; `None` once the queue is closed. Cancel safe.
    pub async fn next(&self) -> Option<Key> {
        loop {
            let wait = {
                let mut state = self.state.lock();
                if state.closed {
                    return None;
                }
                let now = Instant::now();
                while let Some(key) = state.rested(now) {
                    state.release(&key);
                }
                while let Some(key) = state.due(now) {
                    self.push(&mut state, key);
                }
                if let Some((key, waited)) = state.pop() {
                    self.counted.depth.dec();
                    self.counted.waited.observe(waited.as_secs_f64());
                    if !state.ready.is_empty() {
                        self.wake.notify_one();
                    }
                    return Some(key);
                }
                let next = [state.delayed.first(), state.resting.first()];
                next.into_iter().flatten().map(|(at, _)| *at).min()
            };
            match wait {
                None => self.wake.notified().await,
                Some(at) => {
                    let _ = tokio::time::timeout_at(at, self.wake.notified()).await;
                }
            }
        }
    }

    /// Marks a key as processed.
    pub fn done(&self, key: &Key) {
        self.done_for(key, Duration::ZERO);
    }

    /// The same, and hands the key to nobody for a while.
    pub(crate) fn done_for(&self, key: &Key, rest: Duration) {
        let mut state = self.state.lock();
        if let Some(since) = state.working.get_mut(key).and_then(Option::take) {
            self.counted.worked.observe(since.elapsed().as_secs_f64());
        }
        if rest.is_zero() {
            state.release(key);
        } else {
            state.resting.insert((Instant::now() + rest, key.clone()));
        }
        drop(state);
        self.wake.notify_one();
    }

    /// Ends every pending and future [`Queue::next`].
    pub fn close(&self) {
        self.state.lock().closed = true;
        self.wake.notify_waiters();
        self.wake.notify_one();
    }

    /// Whether keys were dropped since the last call.
    pub fn overflowed(&self) -> bool {
        std::mem::take(&mut self.state.lock().overflowed)
    }

    /// Waits until keys have been dropped.
    pub(super) async fn dropped(&self) {
        while !self.overflowed() {
            self.full.notified().await;
        }
    }

    /// Whether it can take more than what happens anyway.
    pub(super) fn has_room(&self) -> bool {
        self.state.lock().load.is_light(self.capacity)
    }

    /// The number of keys waiting to be worked on, without those delayed.
    pub fn len(&self) -> usize {
        self.state.lock().waiting.len()
    }

    /// Whether no key waits.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// For how long each key has been worked on that is not done.
    pub(crate) fn under_way(&self) -> Vec<Duration> {
        self.state.lock().working.values().flatten().map(Instant::elapsed).collect()
    }

    fn push(&self, state: &mut State, key: Key) {
        if state.push(key, self.capacity) {
            self.counted.adds.inc();
            self.counted.depth.inc();
        } else if state.overflowed {
            self.full.notify_one();
        }
    }
}

impl State {
    /// Adds a key, unless it waits already or there is no room.
    fn push(&mut self, key: Key, capacity: usize) -> bool {
        if self.waiting.contains_key(&key) {
            return false;
        }
        if !self.load.takes(&key, capacity) {
            self.overflowed = true;
            return false;
        }
        self.waiting.insert(key.clone(), Instant::now());
        if !self.working.contains_key(&key) {
            self.ready.push_back(key);
        }
        true
    }

    /// The next key, and how long it has waited.
    fn pop(&mut self) -> Option<(Key, Duration)> {
        let key = self.ready.pop_front()?;
        self.load.frees(&key);
        let waited = self.waiting.remove(&key).map(|since| since.elapsed()).unwrap_or_default();
        self.working.insert(key.clone(), Some(Instant::now()));
        Some((key, waited))
    }

    /// Lets a key be worked on again.
    fn release(&mut self, key: &Key) {
        self.working.remove(key);
        if self.waiting.contains_key(key) {
            self.ready.push_back(key.clone());
        }
    }

    /// A key whose rest is over.
    fn rested(&mut self, now: Instant) -> Option<Key> {
        self.resting.first().filter(|(at, _)| *at <= now)?;
        self.resting.pop_first().map(|(_, key)| key)
    }

    /// Adds a key later, unless there is no room.
    fn delay(&mut self, key: Key, at: Instant, capacity: usize) -> bool {
        match self.dues.get(&key).copied() {
            Some(earlier) if earlier <= at => return true,
            Some(later) => _ = self.delayed.remove(&(later, key.clone())),
            None if self.delayed_load.takes(&key, capacity) => {}
            None => {
                self.overflowed = true;
                self.failures.remove(&key);
                return false;
            }
        }
        self.dues.insert(key.clone(), at);
        self.delayed.insert((at, key));
        true
    }

    /// A key whose delay is over.
    fn due(&mut self, now: Instant) -> Option<Key> {
        self.delayed.first().filter(|(at, _)| *at <= now)?;
        let (_, key) = self.delayed.pop_first()?;
        self.dues.remove(&key);
        self.delayed_load.frees(&key);
        Some(key)
    }
}
