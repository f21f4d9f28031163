//! The state of a Job and its pods, computed once per reconcile.

use super::indexes::CompletionIndexes;
use super::outcome::JobOutcome;
use super::pod_state::{self, COMPLETION_INDEX_KEY, IndexFailures, finish_time, int_annotation};
use super::policy::{PodFailureAction, match_pod_failure_policy};
use super::tracking::is_tracked;
use super::{JobReconcileInput, RunningJob};
use crate::objects::pods::{self, Pod};
use crate::workloads::fields::saturating_i32;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobSpec, JobStatus};
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

/// A Job and its pods, with the counts and indexes derived from them for one reconcile.
#[derive(Debug)]
pub(super) struct JobSyncContext<'a> {
    pub(super) job: &'a Job,
    pub(super) spec: &'a JobSpec,
    /// The status as it is stored.
    pub(super) status: JobStatus,
    pub(super) pods: Vec<Arc<Pod>>,
    /// The pods that are neither terminal nor terminating.
    pub(super) active: Vec<Arc<Pod>>,
    /// The number of terminating pods that are not terminal yet.
    pub(super) terminating: i32,
    /// The number of succeeded pods, including those not yet counted in the status.
    pub(super) succeeded: i32,
    /// The number of failed pods, including those not yet counted in the status.
    pub(super) failed: i32,
    /// The completed indexes already recorded in the Job's status.
    pub(super) recorded_indexes: CompletionIndexes,
    /// All completed indexes, including those not yet recorded in the status.
    pub(super) completed_indexes: CompletionIndexes,
    /// The permanently failed indexes, or `None` without `backoffLimitPerIndex`.
    pub(super) failed_indexes: Option<CompletionIndexes>,
    /// The last failed pod of each index that awaits a replacement. Its annotations carry the index's failure
    /// count.
    pub(super) last_failed_pods: BTreeMap<i32, Arc<Pod>>,
    /// The condition that ends the Job now, even if pods are still running.
    pub(super) finish_condition: Option<JobOutcome>,
    /// The earliest time at which the failure backoff allows new pods.
    pub(super) backoff_end: Option<Timestamp>,
    pub(super) now: Timestamp,
}

impl<'a> JobSyncContext<'a> {
    /// Returns `None` if the Job is not running, or has pods to adopt first.
    pub(super) fn new(view: &'a JobReconcileInput, now: Timestamp) -> Option<Self> {
        let RunningJob { job, claim, backoff_end } = view.running.as_ref()?;
        let spec = job.spec.as_ref()?;

        // A pod counts only once its adoption has given it the tracking finalizer. Until then, it would be replaced.
        if !claim.adopt.is_empty() {
            return None;
        }

        let members = claim.members();
        let active = members.iter().filter(|pod| pods::is_active(pod)).cloned().collect();
        let terminating = members.iter().filter(|pod| pods::is_stopping(pod)).count();

        let status = job.status.clone().unwrap_or_default();
        let recorded_indexes = CompletionIndexes::parse(
            status.completed_indexes.as_deref().unwrap_or_default(),
            spec.completions.unwrap_or(0),
        );

        let mut context = Self {
            job,
            spec,
            status,
            pods: members,
            active,
            terminating: saturating_i32(terminating),
            succeeded: 0,
            failed: 0,
            completed_indexes: recorded_indexes.clone(),
            recorded_indexes,
            failed_indexes: None,
            last_failed_pods: BTreeMap::new(),
            finish_condition: None,
            backoff_end: *backoff_end,
            now,
        };
        context.count_terminated_pods();
        context.finish_condition = context.early_outcome();
        Some(context)
    }

    pub(super) fn completions(&self) -> i32 {
        self.spec.completions.unwrap_or(0)
    }

    pub(super) fn is_indexed(&self) -> bool {
        is_indexed(self.spec)
    }

    pub(super) fn is_suspended(&self) -> bool {
        self.spec.suspend == Some(true)
    }

    pub(super) fn is_deleted(&self) -> bool {
        self.job.metadata.deletion_timestamp.is_some()
    }

    pub(super) fn has_failed(&self, pod: &Pod) -> bool {
        pod_state::has_failed(self.spec, pod)
    }

    /// Returns a pod's completion index, or `None` if it is missing or out of range.
    pub(super) fn completion_index(&self, pod: &Pod) -> Option<i32> {
        int_annotation(pod, COMPLETION_INDEX_KEY).filter(|index| *index < self.completions())
    }

    /// Adds the pods that have finished but are not counted yet to the counts and indexes of the stored status.
    fn count_terminated_pods(&mut self) {
        let uncounted = self.status.uncounted_terminated_pods.clone().unwrap_or_default();

        let new_failures = self.count_unrecorded(uncounted.failed, |pod| {
            self.has_failed(pod) && match_pod_failure_policy(self.spec, pod) != PodFailureAction::Ignore
        });
        self.failed = self.status.failed.unwrap_or(0) + new_failures;

        if self.is_indexed() {
            self.count_indexes();
        } else {
            let new_successes =
                self.count_unrecorded(uncounted.succeeded, |pod| pods::phase(pod) == "Succeeded");
            self.succeeded = self.status.succeeded.unwrap_or(0) + new_successes;
        }
    }

    fn count_indexes(&mut self) {
        let succeeded = self.indexes_of(|pod| pods::phase(pod) == "Succeeded");
        self.completed_indexes = self.recorded_indexes.with(succeeded);
        self.succeeded = self.completed_indexes.len();

        let Some(limit) = self.spec.backoff_limit_per_index else { return };
        let recorded = self.status.failed_indexes.as_deref().unwrap_or_default();
        let recorded = CompletionIndexes::parse(recorded, self.completions());
        let failed_indexes = recorded.with(self.indexes_of(|pod| self.fails_index(pod, limit)));
        self.failed_indexes = Some(failed_indexes);
        self.last_failed_pods = self.find_last_failed_pods();
    }

    /// Returns the completion indexes of the countable pods that match the predicate.
    fn indexes_of(&self, predicate: impl Fn(&Pod) -> bool) -> impl Iterator<Item = i32> {
        self.pods
            .iter()
            .filter(move |pod| self.is_countable(pod) && predicate(pod))
            .filter_map(|pod| self.completion_index(pod))
    }

    /// Counts the pod UIDs in `listed`, plus the other countable pods that match the predicate.
    fn count_unrecorded(&self, listed: Option<Vec<String>>, predicate: impl Fn(&Pod) -> bool) -> i32 {
        let listed: HashSet<String> = listed.unwrap_or_default().into_iter().collect();
        let unlisted = self
            .pods
            .iter()
            .filter(|pod| pod.metadata.uid.as_ref().is_some_and(|uid| !listed.contains(uid)))
            .filter(|pod| self.is_countable(pod) && predicate(pod))
            .count();
        saturating_i32(listed.len() + unlisted)
    }

    /// Whether a pod still has the tracking finalizer and, in an Indexed Job, a valid index.
    fn is_countable(&self, pod: &Pod) -> bool {
        is_tracked(pod) && (!self.is_indexed() || self.completion_index(pod).is_some())
    }

    /// Whether a pod's failure is the final one for its index.
    fn fails_index(&self, pod: &Pod, limit: i32) -> bool {
        // Once the outcome is decided, pods end because the Job deletes them.
        if !self.has_failed(pod) || self.interim_outcome().is_some() {
            return false;
        }

        match match_pod_failure_policy(self.spec, pod) {
            PodFailureAction::Ignore => false,
            PodFailureAction::FailIndex => true,
            PodFailureAction::Count | PodFailureAction::FailJob(_) => IndexFailures::of(pod).counted >= limit,
        }
    }

    fn find_last_failed_pods(&self) -> BTreeMap<i32, Arc<Pod>> {
        let running: HashSet<i32> = self.active.iter().filter_map(|pod| self.completion_index(pod)).collect();

        let mut last_failed: BTreeMap<i32, Arc<Pod>> = BTreeMap::new();
        for pod in self.pods.iter().filter(|pod| self.is_countable(pod) && self.has_failed(pod)) {
            let Some(index) = self.completion_index(pod) else { continue };

            let needs_no_replacement = running.contains(&index)
                || self.completed_indexes.contains(index)
                || self.failed_indexes.as_ref().is_some_and(|failed| failed.contains(index));
            if needs_no_replacement {
                continue;
            }

            if last_failed.get(&index).is_none_or(|other| attempt_order(other) <= attempt_order(pod)) {
                last_failed.insert(index, pod.clone());
            }
        }
        last_failed
    }
}

pub(super) fn is_indexed(spec: &JobSpec) -> bool {
    spec.completion_mode.as_deref() == Some("Indexed")
}

/// Returns a key that sorts the failed pods of one index from the first attempt to the last.
fn attempt_order(pod: &Pod) -> (i32, Option<Timestamp>) {
    (IndexFailures::of(pod).total(), finish_time(pod))
}
