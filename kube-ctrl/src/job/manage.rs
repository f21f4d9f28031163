//! How many pods a job needs now, and which can go.

use super::facts::{Facts, ended_at, tries_before};
use crate::pods::Pod;
use crate::replicaset::least_wanted;
use jiff::{SignedDuration, Timestamp};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// At most so many pods are made, and so many deleted, in one plan.
const BURST: usize = 500;
/// The pause after a pod has failed; it doubles with each further one.
const FIRST_PAUSE: SignedDuration = SignedDuration::from_secs(10);
const LONGEST_PAUSE: SignedDuration = SignedDuration::from_secs(600);

/// What is to be done about a job's pods.
#[derive(Debug, Default)]
pub(super) struct Moves {
    /// The pods to make, by their indexes if they have any.
    pub(super) make: Vec<Option<i32>>,
    pub(super) delete: Vec<Arc<Pod>>,
    /// When more can be made.
    pub(super) again: Option<Timestamp>,
}

fn size(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

/// When the next pod may be made after so many failures in a row.
fn pause_ends(failures: i32, last: Option<Timestamp>) -> Option<Timestamp> {
    let doublings = u32::try_from(failures.checked_sub(1).filter(|more| *more >= 0)?).unwrap_or(0);
    let pause = FIRST_PAUSE.saturating_mul(1 << doublings.min(10)).min(LONGEST_PAUSE);
    last?.checked_add(pause).ok()
}

impl Facts<'_> {
    /// The pods to make and to delete while the job goes on.
    pub(super) fn manage(&self) -> Moves {
        let (active, wanted) = (size(self.active.len()), self.wanted());
        let delete = self.surplus(usize::try_from(active - wanted).unwrap_or(0));
        let going = if self.replaces_late() { self.terminating + size(delete.len()) } else { 0 };
        let missing = wanted - going - (active - size(delete.len()));
        let mut moves = Moves { delete, ..Moves::default() };
        if missing > 0 {
            self.fill(usize::try_from(missing).unwrap_or(0).min(BURST), &mut moves);
        }
        moves
    }

    /// How many pods should be active.
    fn wanted(&self) -> i32 {
        let parallelism = self.spec.parallelism.unwrap_or(1);
        match self.spec.completions {
            _ if self.is_suspended() => 0,
            Some(completions) => (completions - self.succeeded).min(parallelism).max(0),
            // Once one has succeeded, no new ones begin.
            None if self.succeeded > 0 => size(self.active.len()),
            None => parallelism,
        }
    }

    fn fill(&self, missing: usize, moves: &mut Moves) {
        let per_index = self.spec.backoff_limit_per_index.is_some();
        let pause = self.pause().filter(|at| !per_index && *at > self.now);
        if pause.is_some() {
            moves.again = pause;
            return;
        }
        if !self.is_indexed() {
            moves.make = vec![None; missing];
            return;
        }
        for index in self.pending().missing(self.completions()).take(missing) {
            let last = self.waiting.get(&index);
            let due = last.and_then(|pod| pause_ends(tries_before(pod).saturating_add(1), ended_at(pod)));
            match due.filter(|at| *at > self.now) {
                None => moves.make.push(Some(index)),
                Some(at) => moves.again = Some(moves.again.map_or(at, |known| known.min(at))),
            }
        }
    }

    /// Every index that needs no new pod now.
    fn pending(&self) -> super::indexes::Indexes {
        let held = |pod: &&Arc<Pod>| {
            crate::pods::is_active(pod)
                || (self.replaces_late()
                    && crate::pods::is_terminating(pod)
                    && !crate::pods::is_terminal(pod))
        };
        let held = self.pods.iter().filter(held).filter_map(|pod| self.index(pod));
        let taken = self.completed.with(held);
        self.failed_indexes.as_ref().map_or_else(|| taken.clone(), |failed| taken.and(failed))
    }

    /// Whether a pod has failed by itself, and was not taken away by the job.
    fn slows_down(&self, pod: &Pod) -> bool {
        crate::pods::phase(pod) == "Failed" || (super::is_tracked(pod) && self.has_failed(pod))
    }

    /// When the pause ends that failures since the last success ask for.
    fn pause(&self) -> Option<Timestamp> {
        let succeeded = self.pods.iter().filter(|pod| crate::pods::phase(pod) == "Succeeded");
        let success = succeeded.filter_map(|pod| ended_at(pod)).max();
        let failures = self.pods.iter().filter(|pod| self.slows_down(pod)).filter_map(|pod| ended_at(pod));
        let later: Vec<Timestamp> =
            failures.filter(|at| success.is_none_or(|success| *at > success)).collect();
        pause_ends(size(later.len()), later.into_iter().max())
    }

    /// At least so many active pods to delete, with all those whose index another has too, or that have none.
    fn surplus(&self, least: usize) -> Vec<Arc<Pod>> {
        let (mut surplus, mut left) = (Vec::new(), self.active.clone());
        let crowd = HashMap::new();
        if self.is_indexed() {
            let mut by_index: BTreeMap<Option<i32>, Vec<Arc<Pod>>> = BTreeMap::new();
            for pod in left.drain(..) {
                by_index.entry(self.index(&pod)).or_default().push(pod);
            }
            for (index, pods) in by_index {
                let kept = usize::from(index.is_some());
                let count = pods.len().saturating_sub(kept);
                let doomed = least_wanted(pods.clone(), &crowd, count, self.now);
                left.extend(
                    pods.into_iter().filter(|pod| !doomed.iter().any(|other| Arc::ptr_eq(pod, other))),
                );
                surplus.extend(doomed);
            }
        }
        let more = least.saturating_sub(surplus.len());
        surplus.extend(least_wanted(left, &crowd, more, self.now));
        surplus.truncate(BURST);
        surplus
    }
}
