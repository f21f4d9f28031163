//! A queue of API writes that must not be lost. It keeps the latest write for each pod and retries it until
//! it succeeds or becomes obsolete.
//!
//! [`OutboxState`] has the rules, without a clock or a lock. [`Outbox`] shares it between the scheduling loop, which
//! queues the writes, and the reporter, which sends them.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::resource::v1::ResourceClaim;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::PodInfo;
use crate::internal::claim_key;

/// The backoff after the first failed write; it doubles with each further failure.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// A condition backs off for at least this long per queued condition. That limits the retries to 100 a second when the
/// server refuses all of them.
const BACKOFF_PER_CONDITION: Duration = Duration::from_millis(10);

/// A pending write to the API server.
#[derive(Debug, Clone)]
pub(super) enum ApiWrite {
    /// Sets the pod's `PodScheduled` condition to false, with a reason.
    Condition { pod: Arc<PodInfo>, reason: FailureReason, message: String, nomination: NominatedNodeUpdate },
    /// Evicts a preemption victim from its node.
    Eviction { victim: Arc<PodInfo>, preemptor: Arc<PodInfo>, node: Arc<str> },
    /// Deallocates a ResourceClaim. Its key in the write queue cannot collide with a pod's key.
    Deallocation { key: Arc<str>, claim: Arc<ResourceClaim> },
}

impl ApiWrite {
    pub(super) fn deallocation(claim: Arc<ResourceClaim>) -> Self {
        Self::Deallocation { key: format!("resourceclaims/{}", claim_key(&claim)).into(), claim }
    }

    /// The key of the object that is written.
    pub(super) fn key(&self) -> &Arc<str> {
        match self {
            Self::Condition { pod, .. } => &pod.key,
            Self::Eviction { victim, .. } => &victim.key,
            Self::Deallocation { key, .. } => key,
        }
    }

    fn is_condition(&self) -> bool {
        matches!(self, Self::Condition { .. })
    }

    fn is_eviction(&self) -> bool {
        matches!(self, Self::Eviction { .. })
    }
}

/// The reason of a `PodScheduled` condition that is false.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FailureReason {
    /// The pod fits no node, or a plugin rejected it.
    Unschedulable,
    /// A plugin, an extender or a request failed.
    SchedulerError,
}

impl FailureReason {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Unschedulable => "Unschedulable",
            Self::SchedulerError => "SchedulerError",
        }
    }
}

/// The change to a pod's `nominatedNodeName`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum NominatedNodeUpdate {
    /// Leave `nominatedNodeName` unchanged.
    Keep,
    /// Clear `nominatedNodeName`.
    Clear,
    /// Set `nominatedNodeName` to this node.
    Node(Arc<str>),
}

impl NominatedNodeUpdate {
    /// Returns the `nominatedNodeName` that results from applying this update to the `current` one.
    pub(super) fn apply<'a>(&'a self, current: Option<&'a str>) -> Option<&'a str> {
        match self {
            Self::Keep => current,
            Self::Clear => None,
            Self::Node(node) => Some(node),
        }
    }
}

/// The outcome of one attempt at an API write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteOutcome {
    Done,
    /// A transient failure; the write is retried.
    TransientError,
    /// A permanent failure; the write is dropped.
    PermanentError,
}

/// Pending API writes, queued by the scheduling loop and sent by the `Reporter` task. There is at most one
/// per pod, so the size is bounded by the number of pods.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    state: Mutex<OutboxState>,
    /// Wakes the task in [`next`](Outbox::next).
    changed: Notify,
    /// Wakes the tasks in [`wait_until_idle`](Outbox::wait_until_idle) when a write finishes.
    write_finished: Notify,
    /// Signals new entries in `OutboxState::failed_evictions`.
    eviction_failed: Notify,
}

impl Outbox {
    /// Queues a write, replacing any queued write for the same pod.
    pub(super) fn put(&self, write: ApiWrite) {
        self.state.lock().put(write, 0, Instant::now());
        self.changed.notify_one();
    }

    /// Cancels all writes for a deleted pod.
    pub(super) fn cancel(&self, key: &str) {
        self.state.lock().cancel(key, |_| true);
        self.changed.notify_one();
    }

    /// Cancels the `PodScheduled=False` write of a pod that has been assigned a node.
    pub(super) fn cancel_condition(&self, key: &str) {
        self.state.lock().cancel(key, ApiWrite::is_condition);
        self.changed.notify_one();
    }

    /// Closes the queue: [`next`](Self::next) returns `None` once all writes are done.
    pub(super) fn close(&self) {
        self.state.lock().closed = true;
        self.changed.notify_one();
    }

    /// Waits for the next write that is due. Its outcome must be reported to [`finished`](Self::finished).
    /// Supports only one consumer.
    pub(super) async fn next(&self) -> Option<ApiWrite> {
        loop {
            // The result is bound first, so that the lock is not held across an await.
            let next = self.state.lock().next(Instant::now());
            match next {
                OutboxPollResult::Write(write) => return Some(write),
                OutboxPollResult::End => return None,
                OutboxPollResult::Wait => self.changed.notified().await,
                OutboxPollResult::Until(due) => {
                    tokio::select! {
                        () = self.changed.notified() => {}
                        () = sleep_until(due) => {}
                    }
                }
            }
        }
    }

    /// Returns the number of queued `PodScheduled` condition updates.
    pub(super) fn pending_conditions(&self) -> usize {
        self.state.lock().conditions
    }

    /// Waits until no write for the pod is in flight. An in-flight request could reach the server after a
    /// later one, and leave a bound pod marked as unscheduled.
    pub(super) async fn wait_until_idle(&self, key: &str) {
        loop {
            // Register before the check, so that a write that finishes in between is not missed.
            let mut finished = std::pin::pin!(self.write_finished.notified());
            finished.as_mut().enable();

            if !self.state.lock().in_flight.contains_key(key) {
                return;
            }
            finished.await;
        }
    }

    /// Reports the outcome of a write returned by `next`.
    pub(super) fn finished(&self, key: &str, outcome: WriteOutcome) {
        let mut state = self.state.lock();
        state.finished(key, outcome, Instant::now());
        if !state.failed_evictions.is_empty() {
            self.eviction_failed.notify_one();
        }
        drop(state);

        self.changed.notify_one();
        self.write_finished.notify_waiters();
    }

    /// Returns the victims whose eviction failed permanently since the last call.
    pub(super) fn take_failed_evictions(&self) -> Vec<Arc<str>> {
        std::mem::take(&mut self.state.lock().failed_evictions)
    }

    /// Waits until [`take_failed_evictions`](Self::take_failed_evictions) has entries to return. Supports
    /// only one consumer.
    pub(super) async fn wait_for_failed_eviction(&self) {
        self.eviction_failed.notified().await;
    }
}

/// The next step for the task that sends the queued API writes.
#[derive(Debug)]
enum OutboxPollResult {
    /// Send this write.
    Write(ApiWrite),
    /// Wait until this time, or until the outbox changes.
    Until(Instant),
    /// Wait until the outbox changes.
    Wait,
    /// The outbox is closed and drained.
    End,
}

/// A write's position in the queue: by time, and then by insertion order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Due {
    at: Instant,
    sequence: u64,
}

#[derive(Debug)]
struct QueuedWrite {
    write: ApiWrite,
    /// The number of attempts that have failed so far.
    failures: u32,
    due: Due,
}

/// A write whose request has been sent.
#[derive(Debug)]
enum InFlightWrite {
    Active(QueuedWrite),
    /// The write has become obsolete, so its outcome is ignored.
    Cancelled,
}

#[derive(Debug, Default)]
struct OutboxState {
    queued: HashMap<Arc<str>, QueuedWrite>,
    /// The keys of `queued`, ordered by due time.
    due: BTreeMap<Due, Arc<str>>,
    /// Each pod has at most one request in flight, so a stale state never overwrites a newer one.
    in_flight: HashMap<Arc<str>, InFlightWrite>,
    /// The victims whose eviction failed permanently. The scheduling loop drains this list on every iteration.
    failed_evictions: Vec<Arc<str>>,
    /// The number of `PodScheduled` condition updates in `queued`.
    conditions: usize,
    next_sequence: u64,
    closed: bool,
}

impl OutboxState {
    /// Queues a write that is due `at` a time, after it has failed `failures` times.
    fn put(&mut self, write: ApiWrite, failures: u32, at: Instant) {
        // An eviction keeps the queue position of the eviction that it replaces, so that a repeatedly requested one
        // does not starve.
        if let Some(old) = self.queued.get_mut(write.key())
            && old.write.is_eviction()
            && write.is_eviction()
        {
            old.write = write;
            return;
        }

        let key = Arc::clone(write.key());
        let due = Due { at, sequence: self.next_sequence };
        self.next_sequence += 1;
        self.due.insert(due, Arc::clone(&key));
        if write.is_condition() {
            self.conditions += 1;
        }

        if let Some(replaced) = self.queued.insert(key, QueuedWrite { write, failures, due }) {
            self.unlink(&replaced);
        }
    }

    /// Updates the order and the count of conditions for a write that has left `queued`.
    fn unlink(&mut self, entry: &QueuedWrite) {
        self.due.remove(&entry.due);
        if entry.write.is_condition() {
            self.conditions -= 1;
        }
    }

    /// Removes an object's write from the queue.
    fn dequeue(&mut self, key: &str) -> Option<QueuedWrite> {
        let entry = self.queued.remove(key)?;
        self.unlink(&entry);
        Some(entry)
    }

    fn cancel(&mut self, key: &str, is_obsolete: impl Fn(&ApiWrite) -> bool) {
        if self.queued.get(key).is_some_and(|entry| is_obsolete(&entry.write)) {
            self.dequeue(key);
        }

        // A request cannot be recalled. Its key stays until it finishes, but it is not retried.
        if let Some(in_flight) = self.in_flight.get_mut(key)
            && matches!(&*in_flight, InFlightWrite::Active(entry) if is_obsolete(&entry.write))
        {
            *in_flight = InFlightWrite::Cancelled;
        }
    }

    fn next(&mut self, now: Instant) -> OutboxPollResult {
        let Some((due, key)) = self.due.iter().find(|(_, key)| !self.in_flight.contains_key(*key)) else {
            // A write in flight may still fail and come back, so it keeps a closed outbox from ending.
            let is_drained = self.due.is_empty() && self.in_flight.is_empty();
            return if self.closed && is_drained { OutboxPollResult::End } else { OutboxPollResult::Wait };
        };
        if due.at > now {
            return OutboxPollResult::Until(due.at);
        }

        let key = Arc::clone(key);
        let Some(entry) = self.dequeue(&key) else { return OutboxPollResult::Wait };
        let write = entry.write.clone();
        self.in_flight.insert(key, InFlightWrite::Active(entry));
        OutboxPollResult::Write(write)
    }

    fn finished(&mut self, key: &str, outcome: WriteOutcome, now: Instant) {
        let Some(InFlightWrite::Active(entry)) = self.in_flight.remove(key) else { return };
        let QueuedWrite { write, failures, .. } = entry;

        match outcome {
            WriteOutcome::Done => {}
            WriteOutcome::TransientError => {
                // A newer write for the same object supersedes the retry.
                if !self.queued.contains_key(key) {
                    let retry_at = now + self.backoff(&write, failures);
                    self.put(write, failures.saturating_add(1), retry_at);
                }
            }
            WriteOutcome::PermanentError => {
                // The preemptor is parked until its victims go, so the scheduling loop must learn of this.
                if write.is_eviction() {
                    self.failed_evictions.push(Arc::clone(write.key()));
                }
            }
        }
    }

    /// Returns the delay before a write is retried, given its number of earlier failures.
    fn backoff(&self, write: &ApiWrite, failures: u32) -> Duration {
        let factor = 1_u32.checked_shl(failures).unwrap_or(u32::MAX);
        let backoff = INITIAL_BACKOFF.saturating_mul(factor).min(MAX_BACKOFF);
        if !write.is_condition() {
            return backoff;
        }

        let conditions = u32::try_from(self.conditions).unwrap_or(u32::MAX);
        backoff.max(BACKOFF_PER_CONDITION.saturating_mul(conditions))
    }
}
