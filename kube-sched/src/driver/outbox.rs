//! A queue of API writes that must not be lost. It keeps the latest write for each pod and retries it until
//! it succeeds or becomes obsolete.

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
/// The least backoff of a condition for each queued one, which allows 100 retries a second when all are refused.
const BACKOFF_PER_CONDITION: Duration = Duration::from_millis(10);

/// A pending write to the API server.
#[derive(Debug, Clone)]
pub(super) enum ApiWrite {
    /// Sets the pod's `PodScheduled` condition to false, with a reason.
    Condition { pod: Arc<PodInfo>, reason: &'static str, message: String, nomination: NominatedNodeUpdate },
    /// Evicts a preemption victim from its node.
    Eviction { victim: Arc<PodInfo>, by: Arc<PodInfo>, node: Arc<str> },
    /// Deallocates a ResourceClaim. Its key in the write queue cannot collide with a pod's key.
    Deallocation { key: Arc<str>, claim: Arc<ResourceClaim> },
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
    /// Returns the `nominatedNodeName` to write, given the `current` one; `None` if no change is needed.
    pub(super) fn change(&self, current: Option<&str>) -> Option<Option<&str>> {
        match self {
            Self::Node(node) if current != Some(&**node) => Some(Some(node)),
            Self::Clear if current.is_some() => Some(None),
            _ => None,
        }
    }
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
            let mut ended = std::pin::pin!(self.write_finished.notified());
            ended.as_mut().enable();
            if !self.state.lock().in_flight.contains_key(key) {
                return;
            }
            ended.await;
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
    Write(ApiWrite),
    Until(Instant),
    Wait,
    End,
}

#[derive(Debug)]
struct QueuedWrite {
    write: ApiWrite,
    failures: u32,
    due: (Instant, u64),
}

#[derive(Debug, Default)]
struct OutboxState {
    queued: HashMap<Arc<str>, QueuedWrite>,
    /// The keys of `queued`, ordered by due time.
    due: BTreeMap<(Instant, u64), Arc<str>>,
    /// The writes in flight; `None` for a write that was cancelled since. Each pod has at most one request in
    /// flight, so a stale state never overwrites a newer one.
    in_flight: HashMap<Arc<str>, Option<(ApiWrite, u32)>>,
    /// The victims whose eviction failed permanently. The scheduling loop drains this list on every iteration.
    failed_evictions: Vec<Arc<str>>,
    /// The number of `PodScheduled` condition updates in `queued`.
    conditions: usize,
    next_sequence: u64,
    closed: bool,
}

impl OutboxState {
    fn put(&mut self, write: ApiWrite, failures: u32, at: Instant) {
        if let Some(old) = self.queued.get_mut(write.key())
            && old.write.is_eviction()
            && write.is_eviction()
        {
            // The new write keeps the queue position of the write that it replaces, so that a repeatedly
            // requested eviction does not starve.
            old.write = write;
            return;
        }
        let key = Arc::clone(write.key());
        let due = (at, self.next_sequence);
        self.next_sequence += 1;
        self.due.insert(due, Arc::clone(&key));
        self.conditions += usize::from(write.is_condition());
        if let Some(old) = self.queued.insert(key, QueuedWrite { write, failures, due }) {
            self.conditions -= usize::from(old.write.is_condition());
            self.due.remove(&old.due);
        }
    }

    fn cancel(&mut self, key: &str, is_obsolete: impl Fn(&ApiWrite) -> bool) {
        if self.queued.get(key).is_some_and(|entry| is_obsolete(&entry.write))
            && let Some(entry) = self.queued.remove(key)
        {
            self.conditions -= usize::from(entry.write.is_condition());
            self.due.remove(&entry.due);
        }
        if let Some(writing) = self.in_flight.get_mut(key) {
            writing.take_if(|(write, _)| is_obsolete(write));
        }
    }

    fn next(&mut self, now: Instant) -> OutboxPollResult {
        let first = self.due.iter().find(|(_, key)| !self.in_flight.contains_key(*key));
        let Some((due, key)) = first.map(|(due, key)| (*due, Arc::clone(key))) else {
            let ends = self.closed && self.due.is_empty() && self.in_flight.is_empty();
            return if ends { OutboxPollResult::End } else { OutboxPollResult::Wait };
        };
        if due.0 > now {
            return OutboxPollResult::Until(due.0);
        }
        self.due.remove(&due);
        let Some(QueuedWrite { write, failures, .. }) = self.queued.remove(&key) else {
            return OutboxPollResult::Wait;
        };
        self.conditions -= usize::from(write.is_condition());
        self.in_flight.insert(key, Some((write.clone(), failures)));
        OutboxPollResult::Write(write)
    }

    fn finished(&mut self, key: &str, outcome: WriteOutcome, now: Instant) {
        let Some((write, failures)) = self.in_flight.remove(key).flatten() else { return };
        match outcome {
            WriteOutcome::TransientError if !self.queued.contains_key(key) => {
                let factor = 1_u32.checked_shl(failures).unwrap_or(u32::MAX);
                let mut backoff = INITIAL_BACKOFF.saturating_mul(factor).min(MAX_BACKOFF);
                if write.is_condition() {
                    let conditions = u32::try_from(self.conditions).unwrap_or(u32::MAX);
                    backoff = backoff.max(BACKOFF_PER_CONDITION.saturating_mul(conditions));
                }
                self.put(write, failures.saturating_add(1), now + backoff);
            }
            WriteOutcome::PermanentError if write.is_eviction() => {
                self.failed_evictions.push(Arc::clone(write.key()))
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;
