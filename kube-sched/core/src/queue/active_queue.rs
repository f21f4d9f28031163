//! The pods that are ready to be scheduled.

use std::collections::binary_heap::PeekMut;
use std::collections::{BinaryHeap, HashSet};
use std::time::Duration;

use tokio::time::Instant;

use super::active_entry::ActiveQueueEntry;

/// How long the failing pods of one namespace may keep the scheduler busy before other namespaces get turns.
const MAX_FAILURE_STREAK: Duration = Duration::from_millis(250);

/// The active pods, in the order of the QueueSort plugin. It may hold stale entries.
///
/// There is one exception to that order. An event can requeue thousands of unschedulable pods, each of which is older
/// than a new pod. Their namespace is then deferred, and takes turns with the other pods of at least its priority.
#[derive(Debug, Default)]
pub(super) struct ActiveQueue {
    regular: BinaryHeap<ActiveQueueEntry>,
    deferred: BinaryHeap<ActiveQueueEntry>,
    /// The namespaces whose pods move to `deferred` when they reach the head of `regular`.
    deferred_namespaces: HashSet<Box<str>>,
    was_last_pop_deferred: bool,
    streak: Option<FailureStreak>,
}

/// Failed attempts in one namespace, during which other pods have been waiting.
#[derive(Debug)]
struct FailureStreak {
    namespace: Box<str>,
    since: Instant,
}

impl ActiveQueue {
    pub(super) fn push(&mut self, entry: ActiveQueueEntry) {
        self.regular.push(entry);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.regular.is_empty() && self.deferred.is_empty()
    }

    pub(super) fn pop(&mut self) -> Option<ActiveQueueEntry> {
        if !self.deferred_namespaces.is_empty() {
            self.move_deferred_heads();
        }

        let pops_deferred = self.is_deferred_next();
        let entry = if pops_deferred { self.deferred.pop() } else { self.regular.pop() };
        self.was_last_pop_deferred = pops_deferred;

        // The backlog is gone, so no namespace delays another one any more.
        if self.is_empty() {
            self.streak = None;
            self.deferred_namespaces.clear();
        }
        entry
    }

    /// Moves pods of deferred namespaces out of `regular`, until its head belongs to another namespace.
    fn move_deferred_heads(&mut self) {
        while let Some(head) = self.regular.peek_mut() {
            if !self.deferred_namespaces.contains(head.queued.pod.namespace()) {
                break;
            }
            self.deferred.push(PeekMut::pop(head));
        }
    }

    /// Whether the next pod comes from `deferred` instead of `regular`.
    fn is_deferred_next(&self) -> bool {
        let Some(deferred) = self.deferred.peek() else { return false };
        let Some(regular) = self.regular.peek() else { return true };

        // A regular pod gets every second turn, but never overtakes a pod of higher priority.
        if self.was_last_pop_deferred && regular.queued.pod.priority >= deferred.queued.pod.priority {
            return false;
        }
        deferred > regular
    }

    /// Records that the attempt to schedule a pod of `namespace` has failed. The namespace is deferred once its pods
    /// have been failing for [`MAX_FAILURE_STREAK`] while other pods were waiting.
    pub(super) fn record_failure(&mut self, namespace: &str, now: Instant) {
        if self.is_empty() || self.deferred_namespaces.contains(namespace) {
            return;
        }

        match &self.streak {
            Some(streak) if *streak.namespace == *namespace => {
                if now.duration_since(streak.since) >= MAX_FAILURE_STREAK {
                    self.deferred_namespaces.insert(namespace.into());
                }
            }
            _ => self.streak = Some(FailureStreak { namespace: namespace.into(), since: now }),
        }
    }
}
