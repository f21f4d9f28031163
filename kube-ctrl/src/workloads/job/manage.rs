//! Decides how many pods a Job needs, and which to create or delete.

use super::backoff::backoff_end;
use super::indexes::CompletionIndexes;
use super::pod_state::{IndexFailures, finish_time, replaces_only_terminal_pods};
use super::sync_context::JobSyncContext;
use crate::objects::pods::{self, Pod};
use crate::runner::burst_size;
use crate::workloads::fields::saturating_i32;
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

impl JobSyncContext<'_> {
    /// Plans the pod creations and deletions of an unfinished Job.
    pub(super) fn manage_pods(&self) -> JobPodChanges {
        let active = saturating_i32(self.active.len());
        let desired = self.desired_active();

        let surplus = usize::try_from(active - desired).unwrap_or(0);
        let mut changes = JobPodChanges { delete: self.pods_to_delete(surplus), ..JobPodChanges::default() };

        // If the Job waits for pods to stop, the terminating ones and those deleted above still take up parallelism.
        let occupied = if replaces_only_terminal_pods(self.spec) {
            active + self.terminating
        } else {
            active - saturating_i32(changes.delete.len())
        };

        let missing = usize::try_from(desired - occupied).unwrap_or(0);
        if missing > 0 {
            self.plan_creations(missing.min(MAX_POD_CHANGES_PER_SYNC), &mut changes);
            changes.create.truncate(burst_size(changes.create.len(), &self.spec.template));
        }
        changes
    }

    /// Returns the desired number of active pods.
    fn desired_active(&self) -> i32 {
        if self.is_suspended() {
            return 0;
        }

        let parallelism = self.spec.parallelism.unwrap_or(1);
        match self.spec.completions {
            Some(completions) => (completions - self.succeeded).min(parallelism).max(0),
            // A Job without `completions` starts no new pods once any pod has succeeded.
            None if self.succeeded > 0 => saturating_i32(self.active.len()),
            None => parallelism,
        }
    }

    /// Adds up to `missing` creations to `changes`, as far as the failure backoff allows.
    fn plan_creations(&self, missing: usize, changes: &mut JobPodChanges) {
        // With `backoffLimitPerIndex`, each index has a backoff of its own instead of the Job's.
        if self.spec.backoff_limit_per_index.is_none()
            && let Some(end) = self.backoff_end
            && end > self.now
        {
            changes.requeue_at = Some(end);
            return;
        }

        if !self.is_indexed() {
            changes.create = vec![None; missing];
            return;
        }

        for index in self.occupied_indexes().missing(self.completions()).take(missing) {
            match self.index_backoff_end(index) {
                Some(end) if end > self.now => {
                    let earliest = changes.requeue_at.get_or_insert(end);
                    *earliest = end.min(*earliest);
                }
                _ => changes.create.push(Some(index)),
            }
        }
    }

    /// Returns when the backoff of an index ends, if its last pod has failed.
    fn index_backoff_end(&self, index: i32) -> Option<Timestamp> {
        let pod = self.last_failed_pods.get(&index)?;
        // The annotations count only the failures before this pod's own.
        let failures = IndexFailures::of(pod).total().saturating_add(1);
        backoff_end(failures, finish_time(pod))
    }

    /// Returns the indexes that need no new pod: completed, failed, or still occupied by a pod.
    fn occupied_indexes(&self) -> CompletionIndexes {
        let waits_for_stop = replaces_only_terminal_pods(self.spec);
        let with_pod = self
            .pods
            .iter()
            .filter(|pod| pods::is_active(pod) || (waits_for_stop && pods::is_stopping(pod)))
            .filter_map(|pod| self.completion_index(pod));

        let occupied = self.completed_indexes.with(with_pod);
        match &self.failed_indexes {
            Some(failed) => occupied.union(failed),
            None => occupied,
        }
    }

    /// Selects at least `min_count` active pods to delete, including all with a duplicate or invalid index.
    fn pods_to_delete(&self, min_count: usize) -> Vec<Arc<Pod>> {
        let mut candidates = self.active.clone();
        let mut to_delete =
            if self.is_indexed() { self.take_redundant_pods(&mut candidates) } else { Vec::new() };

        sort_by_work_done(&mut candidates);
        candidates.truncate(min_count.saturating_sub(to_delete.len()));
        to_delete.extend(candidates);

        to_delete.truncate(MAX_POD_CHANGES_PER_SYNC);
        to_delete
    }

    /// Leaves one pod per valid index in `pods`, the one that has done the most work, and returns the others.
    fn take_redundant_pods(&self, pods: &mut Vec<Arc<Pod>>) -> Vec<Arc<Pod>> {
        let mut by_index: BTreeMap<Option<i32>, Vec<Arc<Pod>>> = BTreeMap::new();
        for pod in pods.drain(..) {
            by_index.entry(self.completion_index(&pod)).or_default().push(pod);
        }

        let mut redundant = Vec::new();
        for (index, mut same_index) in by_index {
            sort_by_work_done(&mut same_index);
            if index.is_some()
                && let Some(best) = same_index.pop()
            {
                pods.push(best);
            }
            redundant.extend(same_index);
        }
        redundant
    }
}
