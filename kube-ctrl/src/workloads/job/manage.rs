//! Decides how many pods a Job needs, and which to create or delete.

use super::backoff::backoff_end;
use super::sync_context::{JobSyncContext, finish_time, index_total_failure_count};
use crate::objects::pods::Pod;
use crate::runner::burst_size;
use crate::workloads::replicaset::sort_by_work_done;
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of pod creations, and of pod deletions, in one reconcile.
const MAX_POD_CHANGES_PER_SYNC: usize = 500;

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
            let missing = usize::try_from(missing).unwrap_or(0).min(MAX_POD_CHANGES_PER_SYNC);
            self.plan_creations(missing, &mut changes);
            changes.create.truncate(burst_size(changes.create.len(), &self.spec.template));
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
        let backoff = self.backoff_end.filter(|at| !per_index && *at > self.now);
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
            crate::objects::pods::is_active(pod)
                || (self.replaces_only_terminal_pods()
                    && crate::objects::pods::is_terminating(pod)
                    && !crate::objects::pods::is_terminal(pod))
        };
        let occupied = self.pods.iter().filter(occupied).filter_map(|pod| self.completion_index(pod));
        let taken = self.completed_indexes.with(occupied);
        self.failed_indexes.as_ref().map_or_else(|| taken.clone(), |failed| taken.union(failed))
    }

    /// Selects at least `min_count` active pods to delete, including all with a duplicate or invalid index.
    fn pods_to_delete(&self, min_count: usize) -> Vec<Arc<Pod>> {
        let mut surplus = Vec::new();
        let mut remaining = self.active.clone();
        if self.is_indexed() {
            let mut by_index: BTreeMap<Option<i32>, Vec<Arc<Pod>>> = BTreeMap::new();
            for pod in remaining.drain(..) {
                by_index.entry(self.completion_index(&pod)).or_default().push(pod);
            }
            for (index, mut pods) in by_index {
                sort_by_work_done(&mut pods);
                remaining.extend(pods.pop_if(|_| index.is_some()));
                surplus.extend(pods);
            }
        }

        sort_by_work_done(&mut remaining);
        remaining.truncate(min_count.saturating_sub(surplus.len()));
        surplus.extend(remaining);
        surplus.truncate(MAX_POD_CHANGES_PER_SYNC);
        surplus
    }
}
