//! What the clients note.

use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::ops::RangeInclusive;
use std::time::Duration;

/// Shared by all clients, and emptied with each phase.
#[derive(Default)]
pub(super) struct Ledger {
    /// How long each answered call about a single object took.
    pub(super) calls: RefCell<Vec<Duration>>,
    /// For each pod, from its creation until it was ready, as a watcher of all pods sees them.
    pub(super) starts: RefCell<Vec<Duration>>,
    /// Answers with status 429 or 5xx.
    pub(super) refused: Cell<usize>,
    /// Watches that had to list again.
    pub(super) relists: Cell<usize>,
    /// The longest time between two renewals of a node's Lease.
    pub(super) lease_gap: Cell<Duration>,
    /// The first answer that no client expects; it ends the run.
    pub(super) trouble: RefCell<Option<String>>,
}

/// The 99th percentile in milliseconds.
pub(super) fn p99(mut times: Vec<Duration>) -> Option<f64> {
    times.sort_unstable();
    Some(times.get((times.len() * 99).div_ceil(100).checked_sub(1)?)?.as_secs_f64() * 1e3)
}

/// The revisions that a watcher has to get, and those that it got.
#[derive(Default)]
pub(super) struct Trail {
    pub(super) written: Vec<u64>,
    seen: HashSet<u64>,
    /// What lists have covered instead of events.
    listed: Vec<RangeInclusive<u64>>,
    last: u64,
    disordered: usize,
}

impl Trail {
    pub(super) fn event(&mut self, revision: u64) {
        self.disordered += usize::from(revision <= self.last);
        self.seen.insert(revision);
        self.last = revision;
    }

    pub(super) fn list(&mut self, revision: u64) {
        self.listed.push(self.last + 1..=revision);
        self.last = revision;
    }

    /// Events that are missing, repeated or out of order.
    pub(super) fn faults(&self) -> usize {
        let arrived =
            |revision| self.seen.contains(revision) || self.listed.iter().any(|gap| gap.contains(revision));
        self.disordered + self.written.iter().filter(|revision| !arrived(revision)).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_has_to_arrive_once_unless_a_list_covers_it() {
        let mut trail = Trail { written: vec![3, 5, 7, 12], ..Trail::default() };
        trail.event(3);
        trail.event(6);
        trail.list(10);
        assert_eq!(trail.faults(), 2, "5 and 12");
        trail.event(12);
        assert_eq!(trail.faults(), 1);
        trail.event(12);
        assert_eq!(trail.faults(), 2);
    }

    #[test]
    fn one_of_a_hundred_is_slower() {
        assert_eq!(p99((1..=200).rev().map(Duration::from_secs).collect()), Some(198_000.0));
        assert_eq!(p99(Vec::new()), None);
    }
}
