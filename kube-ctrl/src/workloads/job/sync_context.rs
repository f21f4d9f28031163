//! The state of a Job and its pods, computed once per reconcile.

use super::indexes::CompletionIndexes;
use super::outcome::JobOutcome;
use super::policy::{PodFailureAction, match_pod_failure_policy};
use super::{JobReconcileInput, is_tracked};
use crate::objects::pods::{self, Pod};
use crate::workloads::replicaset::sidecar_statuses;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::{Job, JobSpec, JobStatus};
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

/// The annotation and label that hold a pod's completion index.
pub(super) const COMPLETION_INDEX_KEY: &str = "batch.kubernetes.io/job-completion-index";
pub(super) const INDEX_FAILURE_COUNT: &str = "batch.kubernetes.io/job-index-failure-count";
pub(super) const INDEX_IGNORED_FAILURE_COUNT: &str = "batch.kubernetes.io/job-index-ignored-failure-count";

/// A Job and its pods, with the counts and indexes derived from them for one reconcile.
#[derive(Debug)]
pub(super) struct JobSyncContext<'a> {
    pub(super) job: &'a Job,
    pub(super) spec: &'a JobSpec,
    pub(super) status: JobStatus,
    pub(super) pods: Vec<Arc<Pod>>,
    pub(super) active: Vec<Arc<Pod>>,
    pub(super) terminating: i32,
    /// The number of succeeded pods, including those not yet counted in the status. `failed` is counted the
    /// same way.
    pub(super) succeeded: i32,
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
    pub(super) backoff_end: Option<Timestamp>,
    pub(super) now: Timestamp,
}

/// Parses a non-negative integer from a pod annotation.
pub(super) fn int_annotation(pod: &Pod, name: &str) -> Option<i32> {
    let value = pod.metadata.annotations.as_ref()?.get(name)?;
    value.parse().ok().filter(|number| *number >= 0)
}

/// Returns how often a pod's index had failed before the pod was created, without ignored failures.
fn index_failure_count(pod: &Pod) -> i32 {
    int_annotation(pod, INDEX_FAILURE_COUNT).unwrap_or(0)
}

/// Returns how often a pod's index had failed before the pod was created, including ignored failures.
pub(super) fn index_total_failure_count(pod: &Pod) -> i32 {
    index_failure_count(pod).saturating_add(int_annotation(pod, INDEX_IGNORED_FAILURE_COUNT).unwrap_or(0))
}

/// Estimates a pod's finish time from its container states, `Ready` condition, deletion time or creation
/// time, in that order.
pub(super) fn finish_time(pod: &Pod) -> Option<Timestamp> {
    let containers = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    let finish_times: Option<Vec<Timestamp>> = containers
        .chain(sidecar_statuses(pod))
        .map(|container| Some(container.state.as_ref()?.terminated.as_ref()?.finished_at.as_ref()?.0))
        .collect();
    let unready = pods::condition(pod, "Ready").filter(|ready| ready.status == "False");
    let deleted = pod.metadata.deletion_timestamp.as_ref().map(|time| {
        let grace = SignedDuration::from_secs(pod.metadata.deletion_grace_period_seconds.unwrap_or(0));
        time.0.checked_sub(grace).unwrap_or(time.0)
    });
    finish_times
        .and_then(|finish_times| finish_times.into_iter().max())
        .or_else(|| unready.and_then(|ready| ready.last_transition_time.as_ref()).map(|time| time.0))
        .or(deleted)
        .or_else(|| pod.metadata.creation_timestamp.as_ref().map(|time| time.0))
}

/// Whether a Job treats a pod as failed.
pub(super) fn has_failed(spec: &JobSpec, pod: &Pod) -> bool {
    match pods::phase(pod) {
        "Failed" => true,
        "Succeeded" => false,
        _ => pods::is_terminating(pod) && !replaces_only_terminal_pods(spec),
    }
}

pub(super) fn is_indexed(spec: &JobSpec) -> bool {
    spec.completion_mode.as_deref() == Some("Indexed")
}

fn replaces_only_terminal_pods(spec: &JobSpec) -> bool {
    spec.pod_replacement_policy.as_deref() == Some("Failed") || spec.pod_failure_policy.is_some()
}

impl<'a> JobSyncContext<'a> {
    /// Returns `None` while there are pods to adopt, since they count only once they have the tracking finalizer.
    pub(super) fn new(view: &'a JobReconcileInput, now: Timestamp) -> Option<Self> {
        let (job, claim) = view.running.as_ref().filter(|(_, claim)| claim.adopt.is_empty())?;
        let spec = job.spec.as_ref()?;
        let status = job.status.clone().unwrap_or_default();
        let members = claim.members();
        let active = members.iter().filter(|pod| pods::is_active(pod)).cloned().collect();
        let terminating =
            members.iter().filter(|pod| pods::is_terminating(pod) && !pods::is_terminal(pod)).count();
        let completions = spec.completions.unwrap_or(0);
        let counted =
            CompletionIndexes::parse(status.completed_indexes.as_deref().unwrap_or_default(), completions);
        let mut facts = Self {
            job,
            spec,
            pods: members,
            active,
            terminating: i32::try_from(terminating).unwrap_or(i32::MAX),
            succeeded: 0,
            failed: 0,
            completed_indexes: counted.clone(),
            recorded_indexes: counted,
            failed_indexes: None,
            last_failed_pods: BTreeMap::new(),
            finish_condition: None,
            backoff_end: view.backoff_end,
            status,
            now,
        };
        facts.count_terminated_pods();
        facts.finish_condition = facts.early_outcome();
        Some(facts)
    }

    fn count_terminated_pods(&mut self) {
        let uncounted = self.status.uncounted_terminated_pods.clone().unwrap_or_default();
        self.failed = self.status.failed.unwrap_or(0)
            + self.count_unrecorded(uncounted.failed, |pod| {
                self.has_failed(pod) && match_pod_failure_policy(self.spec, pod) != PodFailureAction::Ignore
            });
        if !self.is_indexed() {
            let successes = self.count_unrecorded(uncounted.succeeded, |pod| pods::phase(pod) == "Succeeded");
            self.succeeded = self.status.succeeded.unwrap_or(0) + successes;
            return;
        }
        let succeeded =
            self.pods.iter().filter(|pod| self.is_countable(pod) && pods::phase(pod) == "Succeeded");
        self.completed_indexes =
            self.recorded_indexes.with(succeeded.filter_map(|pod| self.completion_index(pod)));
        self.succeeded = self.completed_indexes.len();
        if let Some(limit) = self.spec.backoff_limit_per_index {
            let recorded = self.status.failed_indexes.as_deref().unwrap_or_default();
            let index_failures =
                self.pods.iter().filter(|pod| self.is_countable(pod) && self.fails_index(pod, limit));
            let recorded = CompletionIndexes::parse(recorded, self.completions());
            self.failed_indexes =
                Some(recorded.with(index_failures.filter_map(|pod| self.completion_index(pod))));
            self.last_failed_pods = self.find_last_failed_pods();
        }
    }

    /// Counts the pod UIDs in `uncounted`, plus the other pods that have the tracking finalizer and match the
    /// predicate.
    fn count_unrecorded(&self, uncounted: Option<Vec<String>>, predicate: impl Fn(&Pod) -> bool) -> i32 {
        let uncounted: HashSet<String> = uncounted.into_iter().flatten().collect();
        let is_unlisted = |pod: &Pod| pod.metadata.uid.as_ref().is_some_and(|uid| !uncounted.contains(uid));
        let more = self
            .pods
            .iter()
            .filter(|pod| is_unlisted(pod) && self.is_countable(pod) && predicate(pod))
            .count();
        i32::try_from(more + uncounted.len()).unwrap_or(i32::MAX)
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

    /// Whether a pod is replaced only once it is terminal, rather than as soon as it is terminating.
    pub(super) fn replaces_only_terminal_pods(&self) -> bool {
        replaces_only_terminal_pods(self.spec)
    }

    /// Returns a pod's completion index, or `None` if it is missing or out of range.
    pub(super) fn completion_index(&self, pod: &Pod) -> Option<i32> {
        int_annotation(pod, COMPLETION_INDEX_KEY).filter(|index| *index < self.completions())
    }

    /// Whether a pod still has the tracking finalizer and, in an Indexed Job, a valid index.
    fn is_countable(&self, pod: &Pod) -> bool {
        is_tracked(pod) && (!self.is_indexed() || self.completion_index(pod).is_some())
    }

    pub(super) fn has_failed(&self, pod: &Pod) -> bool {
        has_failed(self.spec, pod)
    }

    fn fails_index(&self, pod: &Pod, limit: i32) -> bool {
        // Once the outcome is decided, pods end because the Job deletes them.
        self.has_failed(pod)
            && self.interim_outcome().is_none()
            && match match_pod_failure_policy(self.spec, pod) {
                PodFailureAction::Ignore => false,
                PodFailureAction::FailIndex => true,
                _ => index_failure_count(pod) >= limit,
            }
    }

    fn find_last_failed_pods(&self) -> BTreeMap<i32, Arc<Pod>> {
        let running: HashSet<i32> = self.active.iter().filter_map(|pod| self.completion_index(pod)).collect();
        let needs_no_replacement = |index: i32| {
            self.completed_indexes.contains(index)
                || running.contains(&index)
                || self.failed_indexes.as_ref().is_some_and(|failed| failed.contains(index))
        };
        let mut last: BTreeMap<i32, Arc<Pod>> = BTreeMap::new();
        for pod in self.pods.iter().filter(|pod| self.is_countable(pod) && self.has_failed(pod)) {
            let Some(index) = self.completion_index(pod).filter(|index| !needs_no_replacement(*index)) else {
                continue;
            };
            let rank = |pod: &Pod| (index_total_failure_count(pod), finish_time(pod));
            if last.get(&index).is_none_or(|recorded| rank(recorded) <= rank(pod)) {
                last.insert(index, pod.clone());
            }
        }
        last
    }
}
