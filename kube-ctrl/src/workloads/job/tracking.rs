//! Counts each finished pod of a Job exactly once, by means of a finalizer.
//!
//! The Job and its pods cannot be written atomically, so counting takes three steps, each of which can be repeated:
//!
//! 1. The status lists the pod's UID in `uncountedTerminatedPods`.
//! 2. The pod's finalizer is removed, after which the pod may disappear.
//! 3. One status update removes the UID from the list and increments `succeeded` or `failed`.
//!
//! An Indexed Job records a success in `completedIndexes` instead, where recording it twice does no harm.

use super::policy::{PodFailureAction, match_pod_failure_policy};
use super::sync_context::JobSyncContext;
use crate::objects::pods::{self, Pod};
use crate::runner::{Action, Patch, Target};
use crate::workloads::fields::{omit_empty, omit_zero, saturating_i32};
use k8s_openapi::api::batch::v1::{JobStatus, UncountedTerminatedPods};
use serde_json::json;
use std::collections::HashSet;

/// The finalizer that keeps a pod until the Job's status has counted it.
pub(crate) const TRACKING_FINALIZER: &str = "batch.kubernetes.io/job-tracking";
/// The maximum number of pod UIDs in `uncountedTerminatedPods`.
const MAX_UNCOUNTED_PODS: usize = 500;

/// Whether a pod has the tracking finalizer.
pub(super) fn is_tracked(pod: &Pod) -> bool {
    pod.metadata.finalizers.iter().flatten().any(|finalizer| finalizer == TRACKING_FINALIZER)
}

/// Returns the patch that removes the tracking finalizer from a pod.
pub(super) fn remove_tracking_finalizer(pod: &Pod) -> Action {
    let finalizers = pod.metadata.finalizers.iter().flatten();
    let remaining: Vec<&String> = finalizers.filter(|finalizer| *finalizer != TRACKING_FINALIZER).collect();

    // A merge patch replaces the whole list, so the preconditions protect a finalizer that was added meanwhile.
    let body = json!({"metadata": {
        "uid": pod.metadata.uid,
        "resourceVersion": pod.metadata.resource_version,
        "finalizers": remaining,
    }});
    Patch { target: Target::of(pod), subresource: None, body }.into()
}

impl JobSyncContext<'_> {
    /// Removes the finalizers of the pods that the stored status lists, and of those that change no counter.
    pub(super) fn finalizer_removals(&self) -> Vec<Action> {
        self.pods
            .iter()
            .filter(|pod| {
                is_tracked(pod) && (self.is_listed_as_uncounted(pod) || self.changes_no_counter(pod))
            })
            .map(|pod| remove_tracking_finalizer(pod))
            .collect()
    }

    /// Moves pods whose finalizer is gone from `uncountedTerminatedPods` into the counters, and lists newly
    /// finished pods there.
    pub(super) fn update_counters(&self, status: &mut JobStatus) {
        let tracked_uids: HashSet<&str> = self
            .pods
            .iter()
            .filter(|pod| is_tracked(pod))
            .filter_map(|pod| pod.metadata.uid.as_deref())
            .collect();

        let uncounted = status.uncounted_terminated_pods.get_or_insert_default();
        let succeeded = remove_untracked(&mut uncounted.succeeded, &tracked_uids);
        let failed = remove_untracked(&mut uncounted.failed, &tracked_uids);
        self.add_uncounted_pods(uncounted);
        status.succeeded = omit_zero(status.succeeded.unwrap_or(0) + succeeded);
        status.failed = omit_zero(status.failed.unwrap_or(0) + failed);

        // An Indexed Job counts indexes, not pods, since several pods may succeed for one index.
        if self.is_indexed() {
            status.succeeded = omit_zero(self.completed_indexes.len());
            status.completed_indexes = if self.completed_indexes.is_empty() {
                None
            } else {
                Some(self.completed_indexes.to_string())
            };
            status.failed_indexes = self.failed_indexes.as_ref().map(ToString::to_string);
        }
    }

    /// Whether `status` counts every pod, so that the Job may finish.
    pub(super) fn has_counted_all_pods(&self, status: &JobStatus) -> bool {
        if let Some(uncounted) = &status.uncounted_terminated_pods
            && (uncounted.succeeded.is_some() || uncounted.failed.is_some())
        {
            return false;
        }

        // A success that `completedIndexes` records may keep its finalizer until after the Job has finished.
        self.pods
            .iter()
            .filter(|pod| is_tracked(pod))
            .all(|pod| self.is_indexed() && pods::phase(pod) == "Succeeded")
    }

    /// Lists the newly finished pods, as far as there is room. The rest are listed by a later reconcile.
    fn add_uncounted_pods(&self, uncounted: &mut UncountedTerminatedPods) {
        let listed: HashSet<String> =
            uncounted.succeeded.iter().chain(&uncounted.failed).flatten().cloned().collect();
        let mut room = MAX_UNCOUNTED_PODS.saturating_sub(listed.len());

        for pod in &self.pods {
            if room == 0 {
                break;
            }
            let Some(uid) = &pod.metadata.uid else { continue };
            if !is_tracked(pod) || !self.can_remove_finalizer(pod) || listed.contains(uid) {
                continue;
            }

            // An Indexed Job records a success in `completedIndexes` instead.
            let has_succeeded = pods::phase(pod) == "Succeeded";
            let needs_listing = if has_succeeded { !self.is_indexed() } else { self.counts_as_failure(pod) };
            if !needs_listing {
                continue;
            }

            let list = if has_succeeded { &mut uncounted.succeeded } else { &mut uncounted.failed };
            list.get_or_insert_default().push(uid.clone());
            room -= 1;
        }
    }

    fn is_listed_as_uncounted(&self, pod: &Pod) -> bool {
        let Some(uncounted) = &self.status.uncounted_terminated_pods else { return false };
        let Some(uid) = &pod.metadata.uid else { return false };

        let failed = uncounted.failed.as_deref().unwrap_or_default();
        let succeeded = uncounted.succeeded.as_deref().unwrap_or_default();
        failed.contains(uid) || succeeded.contains(uid)
    }

    /// Whether a pod has finished without changing any counter in the Job's status.
    fn changes_no_counter(&self, pod: &Pod) -> bool {
        if !self.can_remove_finalizer(pod) {
            return false;
        }
        if pods::phase(pod) == "Succeeded" {
            return self.is_indexed()
                && self.completion_index(pod).is_none_or(|index| self.recorded_indexes.contains(index));
        }
        !self.counts_as_failure(pod)
    }

    /// Whether the Job treats a pod as finished, and needs nothing more from it once it is counted.
    fn can_remove_finalizer(&self, pod: &Pod) -> bool {
        self.is_deleted()
            || pods::phase(pod) == "Succeeded"
            || self.finish_condition.is_some()
            || (self.has_failed(pod) && !self.holds_index_failure_count(pod))
    }

    /// Whether a failed pod has to stay until it is replaced, because only its annotations have its index's failure
    /// count.
    fn holds_index_failure_count(&self, pod: &Pod) -> bool {
        let last_failed = self.completion_index(pod).and_then(|index| self.last_failed_pods.get(&index));
        last_failed.is_some_and(|last_failed| last_failed.metadata.uid == pod.metadata.uid)
    }

    /// Whether a finished pod increments `status.failed`.
    fn counts_as_failure(&self, pod: &Pod) -> bool {
        // The pods that a failed Job deletes count as failed too.
        let has_job_failed = self.finish_condition.as_ref().is_some_and(|outcome| !outcome.success);

        (self.has_failed(pod) || has_job_failed)
            && (!self.is_indexed() || self.completion_index(pod).is_some())
            && match_pod_failure_policy(self.spec, pod) != PodFailureAction::Ignore
    }
}

/// Removes the UIDs of the pods that have lost their finalizer from a list, and returns their number.
fn remove_untracked(list: &mut Option<Vec<String>>, tracked_uids: &HashSet<&str>) -> i32 {
    let mut uids = list.take().unwrap_or_default();
    let listed = uids.len();
    uids.retain(|uid| tracked_uids.contains(uid.as_str()));

    let removed = listed - uids.len();
    *list = omit_empty(uids);
    saturating_i32(removed)
}
