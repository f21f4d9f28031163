//! Decides how many pods a Job needs, and which to create or delete.

use super::sync_context::{JobSyncContext, finish_time, index_total_failure_count};
use crate::pods::Pod;
use crate::replicaset::select_pods_to_delete;
use jiff::{SignedDuration, Timestamp};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// The maximum number of pod creations, and of pod deletions, in one reconcile.
const MAX_POD_CHANGES_PER_SYNC: usize = 500;
/// The backoff after the first pod failure. It doubles with each further failure.
const INITIAL_BACKOFF: SignedDuration = SignedDuration::from_secs(10);
const MAX_BACKOFF: SignedDuration = SignedDuration::from_secs(600);

/// The pods to create and delete for a Job.
#[derive(Debug, Default)]
pub(super) struct JobPodChanges {
    /// One entry per pod to create, with its completion index in an Indexed Job.
    pub(super) create: Vec<Option<i32>>,
    pub(super) delete: Vec<Arc<Pod>>,
    /// The time at which the failure backoff allows more pods to be created.
    pub(super) requeue_at: Option<Timestamp>,
}

fn to_i32(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

/// Returns when the backoff ends after this many consecutive failures.
fn backoff_end(failures: i32, last: Option<Timestamp>) -> Option<Timestamp> {
    let doublings = u32::try_from(failures.checked_sub(1).filter(|more| *more >= 0)?).unwrap_or(0);
    let backoff = INITIAL_BACKOFF.saturating_mul(1 << doublings.min(10)).min(MAX_BACKOFF);
    last?.checked_add(backoff).ok()
}

impl JobSyncContext<'_> {
    /// Plans the pod creations and deletions of an unfinished Job.
    pub(super) fn manage_pods(&self) -> JobPodChanges {
        let active = to_i32(self.active.len());
        let desired = self.desired_active();
        let delete = self.pods_to_delete(usize::try_from(active - desired).unwrap_or(0));
        let terminating =
            if self.replaces_only_terminal_pods() { self.terminating + to_i32(delete.len()) } else { 0 };
        let missing = desired - terminating - (active - to_i32(delete.len()));
        let mut changes = JobPodChanges { delete, ..JobPodChanges::default() };
        if missing > 0 {
            self.plan_creations(
                usize::try_from(missing).unwrap_or(0).min(MAX_POD_CHANGES_PER_SYNC),
                &mut changes,
            );
        }
        changes
    }

    /// Returns the desired number of active pods.
    fn desired_active(&self) -> i32 {
        let parallelism = self.spec.parallelism.unwrap_or(1);
        match self.spec.completions {
            _ if self.is_suspended() => 0,
            Some(completions) => (completions - self.succeeded).min(parallelism).max(0),
            // A Job without `completions` starts no new pods once any pod has succeeded.
            None if self.succeeded > 0 => to_i32(self.active.len()),
            None => parallelism,
        }
    }

    fn plan_creations(&self, missing: usize, changes: &mut JobPodChanges) {
        let per_index = self.spec.backoff_limit_per_index.is_some();
        let backoff = self.job_backoff_end().filter(|at| !per_index && *at > self.now);
        if backoff.is_some() {
            changes.requeue_at = backoff;
            return;
        }
        if !self.is_indexed() {
            changes.create = vec![None; missing];
            return;
        }
        for index in self.occupied_indexes().missing(self.completions()).take(missing) {
            let last = self.last_failed_pods.get(&index);
            let due = last.and_then(|pod| {
                backoff_end(index_total_failure_count(pod).saturating_add(1), finish_time(pod))
            });
            match due.filter(|at| *at > self.now) {
                None => changes.create.push(Some(index)),
                Some(at) => {
                    changes.requeue_at = Some(changes.requeue_at.map_or(at, |earliest| earliest.min(at)))
                }
            }
        }
    }

    /// Returns the indexes that need no new pod: completed, failed, or still occupied by a pod.
    fn occupied_indexes(&self) -> super::indexes::CompletionIndexes {
        let occupied = |pod: &&Arc<Pod>| {
            crate::pods::is_active(pod)
                || (self.replaces_only_terminal_pods()
                    && crate::pods::is_terminating(pod)
                    && !crate::pods::is_terminal(pod))
        };
        let occupied = self.pods.iter().filter(occupied).filter_map(|pod| self.completion_index(pod));
        let taken = self.completed_indexes.with(occupied);
        self.failed_indexes.as_ref().map_or_else(|| taken.clone(), |failed| taken.union(failed))
    }

    /// Whether a pod's failure increases the backoff before new pods are created. Pods that the controller
    /// itself deleted do not count.
    fn counts_for_backoff(&self, pod: &Pod) -> bool {
        crate::pods::phase(pod) == "Failed" || (super::is_tracked(pod) && self.has_failed(pod))
    }

    /// Returns the earliest time at which new pods may be created, given the failures since the Job's last
    /// successful pod.
    fn job_backoff_end(&self) -> Option<Timestamp> {
        let succeeded = self.pods.iter().filter(|pod| crate::pods::phase(pod) == "Succeeded");
        let success = succeeded.filter_map(|pod| finish_time(pod)).max();
        let failures =
            self.pods.iter().filter(|pod| self.counts_for_backoff(pod)).filter_map(|pod| finish_time(pod));
        let later: Vec<Timestamp> =
            failures.filter(|at| success.is_none_or(|success| *at > success)).collect();
        backoff_end(to_i32(later.len()), later.into_iter().max())
    }

    /// Selects at least `min_count` active pods to delete, including all with a duplicate or invalid index.
    fn pods_to_delete(&self, min_count: usize) -> Vec<Arc<Pod>> {
        let mut surplus = Vec::new();
        let mut remaining = self.active.clone();
        let pods_per_node = HashMap::new();
        if self.is_indexed() {
            let mut by_index: BTreeMap<Option<i32>, Vec<Arc<Pod>>> = BTreeMap::new();
            for pod in remaining.drain(..) {
                by_index.entry(self.completion_index(&pod)).or_default().push(pod);
            }
            for (index, pods) in by_index {
                let kept = usize::from(index.is_some());
                let count = pods.len().saturating_sub(kept);
                let duplicates = select_pods_to_delete(pods.clone(), &pods_per_node, count, self.now);
                remaining.extend(
                    pods.into_iter().filter(|pod| !duplicates.iter().any(|other| Arc::ptr_eq(pod, other))),
                );
                surplus.extend(duplicates);
            }
        }
        let more = min_count.saturating_sub(surplus.len());
        surplus.extend(select_pods_to_delete(remaining, &pods_per_node, more, self.now));
        surplus.truncate(MAX_POD_CHANGES_PER_SYNC);
        surplus
    }
}
