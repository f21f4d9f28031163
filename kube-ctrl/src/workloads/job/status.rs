//! Computes the status of a Job.

use super::outcome::{JobOutcome, condition};
use super::policy::{PodFailureAction, match_pod_failure_policy};
use super::sync_context::JobSyncContext;
use super::{JobReconcileInput, is_tracked};
use crate::error::Result;
use crate::objects::pods::{self, Pod};
use crate::runner::{Action, EventToRecord, Plan};
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobStatus, UncountedTerminatedPods};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use std::collections::HashSet;

/// The maximum number of pod UIDs in `uncountedTerminatedPods`.
const MAX_UNCOUNTED_PODS: usize = 500;

/// Plans the Job's status update, if the status changed, and the accompanying Events.
pub(super) fn report(view: &JobReconcileInput, outcome: &Result<()>, now: Timestamp) -> Plan {
    let Some(context) = JobSyncContext::new(view, now) else { return Plan::nothing() };
    let mut events = Vec::new();
    let status = context.next_status(outcome.is_ok(), &mut events);
    if Some(&status) == context.job.status.as_ref() {
        return Plan::nothing();
    }
    let updated = Job { status: Some(status), ..context.job.clone() };
    let update = Action::UpdateStatus(updated.into());
    Plan::of([update].into_iter().chain(events.into_iter().map(Action::from)).collect())
}

impl JobSyncContext<'_> {
    /// Whether a pod's tracking finalizer may be removed: the Job treats the pod as finished, and does not
    /// need its annotation with the failure count of its completion index.
    pub(super) fn can_remove_finalizer(&self, pod: &Pod) -> bool {
        let kept = || {
            let waiting = self.completion_index(pod).and_then(|index| self.last_failed_pods.get(&index));
            waiting.is_some_and(|waiting| waiting.metadata.uid == pod.metadata.uid)
        };
        self.job.metadata.deletion_timestamp.is_some()
            || pods::phase(pod) == "Succeeded"
            || self.finish_condition.is_some()
            || (self.has_failed(pod) && !kept())
    }

    /// Whether a finished pod increments `status.failed`.
    pub(super) fn counts_as_failure(&self, pod: &Pod) -> bool {
        let job_failed = self.finish_condition.as_ref().is_some_and(|end| !end.success);
        (self.has_failed(pod) || job_failed)
            && (!self.is_indexed() || self.completion_index(pod).is_some())
            && match_pod_failure_policy(self.spec, pod) != PodFailureAction::Ignore
    }

    fn next_status(&self, plan_succeeded: bool, events: &mut Vec<EventToRecord>) -> JobStatus {
        let mut status = self.status.clone();
        self.update_counters(&mut status);
        if status.start_time.is_none() && !self.is_suspended() {
            status.start_time = Some(Time(self.now));
        }
        let (active, ready, terminating) = self.pod_counts_after_plan(plan_succeeded);
        status.active = Some(active).filter(|active| *active > 0);
        status.ready = Some(ready);
        status.terminating = Some(terminating);
        let deleting = self.job.metadata.deletion_timestamp.is_some();
        let active = usize::try_from(active).unwrap_or(0);
        match self
            .finish_condition
            .clone()
            .or_else(|| self.completion_outcome(active))
            .filter(|_| plan_succeeded)
        {
            Some(outcome) => {
                // Set `startTime`: the API server rejects a finished Job without it, and even a suspended Job
                // can finish when its pods do.
                status.start_time.get_or_insert(Time(self.now));
                self.finish_job(&outcome, &mut status, events);
            }
            None if deleting || self.finish_condition.is_some() => {}
            // A Job is resumed even if its pods cannot be created.
            None if plan_succeeded || !self.is_suspended() => {
                self.update_suspended_condition(&mut status, events)
            }
            None => {}
        }
        status
    }

    /// Returns the numbers of active, ready and terminating pods after this reconcile's pod creations and
    /// deletions.
    fn pod_counts_after_plan(&self, plan_succeeded: bool) -> (i32, i32, i32) {
        let size = |count: usize| i32::try_from(count).unwrap_or(i32::MAX);
        let ready =
            |pods: &[std::sync::Arc<Pod>]| size(pods.iter().filter(|pod| pods::is_ready(pod)).count());
        let active = size(self.active.len());
        let is_ready = ready(&self.active);
        if !plan_succeeded
            || (self.job.metadata.deletion_timestamp.is_some() && self.finish_condition.is_none())
        {
            return (active, is_ready, self.terminating);
        }
        if self.finish_condition.is_some() {
            return (0, 0, self.terminating + active);
        }
        let changes = self.manage_pods();
        let gone = size(changes.delete.len());
        (
            active - gone + size(changes.create.len()),
            is_ready - ready(&changes.delete),
            self.terminating + gone,
        )
    }

    /// Moves pods whose finalizer is gone from `uncountedTerminatedPods` into the counters, and lists newly
    /// finished pods there.
    fn update_counters(&self, status: &mut JobStatus) {
        let tracked: HashSet<&str> = self
            .pods
            .iter()
            .filter(|pod| is_tracked(pod))
            .filter_map(|pod| pod.metadata.uid.as_deref())
            .collect();
        let mut uncounted = status.uncounted_terminated_pods.take().unwrap_or_default();
        let count = |uncounted: &mut Option<Vec<String>>, counter: &mut Option<i32>| {
            let all = uncounted.take().unwrap_or_default();
            let (remaining, gone): (Vec<_>, Vec<_>) =
                all.into_iter().partition(|uid| tracked.contains(uid.as_str()));
            *uncounted = Some(remaining).filter(|remaining| !remaining.is_empty());
            let sum = counter.unwrap_or(0) + i32::try_from(gone.len()).unwrap_or(i32::MAX);
            *counter = Some(sum).filter(|sum| *sum > 0);
        };
        count(&mut uncounted.succeeded, &mut status.succeeded);
        count(&mut uncounted.failed, &mut status.failed);
        self.add_uncounted_pods(&mut uncounted);
        status.uncounted_terminated_pods = Some(uncounted);
        if self.is_indexed() {
            status.succeeded = Some(self.completed_indexes.len()).filter(|count| *count > 0);
            status.completed_indexes =
                Some(self.completed_indexes.to_string()).filter(|text| !text.is_empty());
            status.failed_indexes = self.failed_indexes.as_ref().map(ToString::to_string);
        }
    }

    fn add_uncounted_pods(&self, uncounted: &mut UncountedTerminatedPods) {
        let existing: HashSet<String> =
            uncounted.succeeded.iter().chain(&uncounted.failed).flatten().cloned().collect();
        let room = MAX_UNCOUNTED_PODS.saturating_sub(existing.len());
        let new = self.pods.iter().filter(|pod| {
            is_tracked(pod)
                && self.can_remove_finalizer(pod)
                && pod.metadata.uid.as_ref().is_some_and(|uid| !existing.contains(uid))
        });
        let ended = new.filter(|pod| match pods::phase(pod) {
            "Succeeded" => !self.is_indexed(),
            _ => self.counts_as_failure(pod),
        });
        for pod in ended.take(room) {
            let list = if pods::phase(pod) == "Succeeded" {
                &mut uncounted.succeeded
            } else {
                &mut uncounted.failed
            };
            list.get_or_insert_default().extend(pod.metadata.uid.clone());
        }
    }

    /// Adds the interim condition (`SuccessCriteriaMet` or `FailureTarget`), and the terminal condition once
    /// all pods are terminated and counted.
    fn finish_job(&self, outcome: &JobOutcome, status: &mut JobStatus, events: &mut Vec<EventToRecord>) {
        let [interim, terminal] = outcome.condition_types();
        let uncounted = status.uncounted_terminated_pods.as_ref();
        let has_uncounted =
            uncounted.is_some_and(|uncounted| uncounted.succeeded.is_some() || uncounted.failed.is_some());
        let conditions = status.conditions.get_or_insert_default();
        if !conditions.iter().any(|existing| existing.type_ == interim && existing.status == "True") {
            conditions.push(outcome.condition(interim, self.now));
        }
        // Pods that are not counted yet still have the tracking finalizer.
        if has_uncounted
            || status.terminating != Some(0)
            || self.pods.iter().any(|pod| is_tracked(pod) && !self.is_recorded_by_index(pod))
        {
            return;
        }
        conditions.push(outcome.condition(terminal, self.now));
        if !outcome.success {
            let reason = event_reason(&outcome.reason);
            events.push(EventToRecord::warning(self.job, reason, outcome.message.clone()));
            return;
        }
        status.completion_time = Some(Time(self.now));
        if self.spec.completions.is_some_and(|completions| status.succeeded.unwrap_or(0) > completions) {
            let message = "Too many succeeded pods running after completion count reached";
            events.push(EventToRecord::warning(self.job, "TooManySucceededPods", message));
        }
        events.push(EventToRecord::normal(self.job, "Completed", "Job completed"));
    }

    /// Whether a pod's result is kept in `completedIndexes`, so that its finalizer can be removed after the
    /// Job finishes.
    fn is_recorded_by_index(&self, pod: &Pod) -> bool {
        pods::phase(pod) == "Succeeded" && self.is_indexed()
    }

    fn update_suspended_condition(&self, status: &mut JobStatus, events: &mut Vec<EventToRecord>) {
        let conditions = status.conditions.get_or_insert_default();
        let existing = conditions.iter().position(|existing| existing.type_ == "Suspended");
        let was_suspended =
            existing.and_then(|at| conditions.get(at)).is_some_and(|existing| existing.status == "True");
        if was_suspended != self.is_suspended() {
            let (state, reason, message, event) = if self.is_suspended() {
                ("True", "JobSuspended", "Job suspended", "Suspended")
            } else {
                ("False", "JobResumed", "Job resumed", "Resumed")
            };
            existing.into_iter().for_each(|at| drop(conditions.remove(at)));
            conditions.push(condition("Suspended", state, reason, message, self.now));
            events.push(EventToRecord::normal(self.job, event, message));
            // Suspending clears `startTime`, so that the Job's resources and scheduling directives can be changed.
            status.start_time = was_suspended.then_some(Time(self.now));
        }
        status.conditions = status.conditions.take().filter(|conditions| !conditions.is_empty());
    }
}

/// Maps the reason of a Job's failure condition to the `&'static str` reason of its Event.
fn event_reason(reason: &str) -> &'static str {
    let existing = [
        "PodFailurePolicy",
        "BackoffLimitExceeded",
        "DeadlineExceeded",
        "MaxFailedIndexesExceeded",
        "FailedIndexes",
    ];
    existing.into_iter().find(|existing| *existing == reason).unwrap_or("Failed")
}
