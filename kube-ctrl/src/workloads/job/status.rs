//! Computes the status of a Job.

use super::JobReconcileInput;
use super::outcome::{JobOutcome, condition};
use super::sync_context::JobSyncContext;
use crate::error::Result;
use crate::objects::pods::{self, Pod};
use crate::runner::{Action, EventToRecord, Plan};
use crate::workloads::fields::{omit_empty, omit_zero, saturating_i32};
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use std::sync::Arc;

const SUSPENDED: &str = "Suspended";

/// Plans the Job's status update, if the status changed, and the accompanying Events.
pub(super) fn report(view: &JobReconcileInput, outcome: &Result<()>, now: Timestamp) -> Plan {
    let Some(context) = JobSyncContext::new(view, now) else { return Plan::nothing() };

    let plan_succeeded = outcome.is_ok();
    let mut events = Vec::new();
    let status = context.next_status(plan_succeeded, &mut events);
    if Some(&status) == context.job.status.as_ref() {
        return Plan::nothing();
    }

    // The Events follow the update, so that they are not recorded twice if it conflicts.
    let updated = Job { status: Some(status), ..context.job.clone() };
    let mut actions = vec![Action::UpdateStatus(updated.into())];
    actions.extend(events.into_iter().map(Action::from));
    Plan::of(actions)
}

/// The numbers of a Job's pods that have not finished.
struct PodCounts {
    active: i32,
    ready: i32,
    terminating: i32,
}

impl JobSyncContext<'_> {
    fn next_status(&self, plan_succeeded: bool, events: &mut Vec<EventToRecord>) -> JobStatus {
        let mut status = self.status.clone();
        self.update_counters(&mut status);
        if status.start_time.is_none() && !self.is_suspended() {
            status.start_time = Some(Time(self.now));
        }

        // It is not known which of a failed plan's writes took effect.
        let counts = if plan_succeeded { self.pod_counts_after_plan() } else { self.observed_pod_counts() };
        status.active = omit_zero(counts.active);
        status.ready = Some(counts.ready);
        status.terminating = Some(counts.terminating);

        let outcome = self.finish_condition.clone().or_else(|| self.completion_outcome(counts.active));
        if plan_succeeded && let Some(outcome) = outcome {
            self.finish_job(&outcome, &mut status, events);
            return status;
        }

        // A Job is suspended only once its pods are deleted, but it is resumed even if they cannot be created.
        let is_ending = self.is_deleted() || self.finish_condition.is_some();
        if !is_ending && (plan_succeeded || !self.is_suspended()) {
            self.update_suspended_condition(&mut status, events);
        }
        status
    }

    fn observed_pod_counts(&self) -> PodCounts {
        PodCounts {
            active: saturating_i32(self.active.len()),
            ready: count_ready(&self.active),
            terminating: self.terminating,
        }
    }

    /// Returns the pod counts after this reconcile's creations and deletions, which the observed pods do not show yet.
    fn pod_counts_after_plan(&self) -> PodCounts {
        let observed = self.observed_pod_counts();
        if self.finish_condition.is_some() {
            return PodCounts { active: 0, ready: 0, terminating: observed.terminating + observed.active };
        }
        if self.is_deleted() {
            return observed;
        }

        let changes = self.manage_pods();
        let created = saturating_i32(changes.create.len());
        let deleted = saturating_i32(changes.delete.len());
        PodCounts {
            active: observed.active - deleted + created,
            ready: observed.ready - count_ready(&changes.delete),
            terminating: observed.terminating + deleted,
        }
    }

    /// Adds the interim condition (`SuccessCriteriaMet` or `FailureTarget`), and the terminal condition once
    /// all pods are terminated and counted.
    fn finish_job(&self, outcome: &JobOutcome, status: &mut JobStatus, events: &mut Vec<EventToRecord>) {
        // The API server rejects a finished Job without `startTime`, and even a suspended Job can finish when its
        // pods do.
        status.start_time.get_or_insert(Time(self.now));
        let is_done = status.terminating == Some(0) && self.has_counted_all_pods(status);

        // The interim condition fixes the outcome, whatever the remaining pods do while they stop.
        let interim = outcome.interim_condition_type();
        let conditions = status.conditions.get_or_insert_default();
        if !conditions.iter().any(|existing| existing.type_ == interim && existing.status == "True") {
            conditions.push(outcome.condition(interim, self.now));
        }
        if !is_done {
            return;
        }

        conditions.push(outcome.condition(outcome.terminal_condition_type(), self.now));
        if !outcome.success {
            events.push(EventToRecord::warning(
                self.job,
                outcome.failure_event_reason(),
                outcome.message.clone(),
            ));
            return;
        }

        status.completion_time = Some(Time(self.now));
        if self.spec.completions.is_some_and(|completions| status.succeeded.unwrap_or(0) > completions) {
            let message = "Too many succeeded pods running after completion count reached";
            events.push(EventToRecord::warning(self.job, "TooManySucceededPods", message));
        }
        events.push(EventToRecord::normal(self.job, "Completed", "Job completed"));
    }

    /// Brings the `Suspended` condition and `startTime` in line with `spec.suspend`.
    fn update_suspended_condition(&self, status: &mut JobStatus, events: &mut Vec<EventToRecord>) {
        let mut conditions = status.conditions.take().unwrap_or_default();
        let position = conditions.iter().position(|condition| condition.type_ == SUSPENDED);
        let was_suspended = position.is_some_and(|position| conditions[position].status == "True");

        if was_suspended != self.is_suspended() {
            if let Some(position) = position {
                conditions.remove(position);
            }

            if self.is_suspended() {
                conditions.push(condition(SUSPENDED, "True", "JobSuspended", "Job suspended", self.now));
                events.push(EventToRecord::normal(self.job, "Suspended", "Job suspended"));
                // Without `startTime`, the Job's resources and scheduling directives can be changed.
                status.start_time = None;
            } else {
                conditions.push(condition(SUSPENDED, "False", "JobResumed", "Job resumed", self.now));
                events.push(EventToRecord::normal(self.job, "Resumed", "Job resumed"));
                status.start_time = Some(Time(self.now));
            }
        }
        status.conditions = omit_empty(conditions);
    }
}

fn count_ready(pods: &[Arc<Pod>]) -> i32 {
    saturating_i32(pods.iter().filter(|pod| pods::is_ready(pod)).count())
}
