//! Plans a Job without informers.

use super::outcome::FAILED_INDEXES;
use super::sync_context::JobSyncContext;
use super::{JobReconcileInput, RunningJob, is_finished, is_managed_externally};
use crate::objects::pods::Pod;
use crate::runner::Plan;
use crate::workloads::claim::ClaimedObjects;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;
use std::sync::Arc;

/// Removes a Job's `activeDeadlineSeconds`. Returns `None` if the Job has no spec, or another controller manages it.
pub(crate) fn without_deadline(mut job: Job) -> Option<Job> {
    if is_managed_externally(&job) {
        return None;
    }
    job.spec.as_mut()?.active_deadline_seconds = None;
    Some(job)
}

/// Returns the plan for a Job, and the condition reason if the Job or one of its indexes has failed.
pub(crate) fn plan(job: &Arc<Job>, pods: Vec<Arc<Pod>>, now: Timestamp) -> (Plan, Option<String>) {
    if is_finished(job) {
        return (Plan::nothing(), None);
    }

    let running =
        RunningJob { job: Arc::clone(job), claim: ClaimedObjects::all_owned(pods), backoff_end: None };
    let view = JobReconcileInput { running: Some(running), orphan_pods: Vec::new() };
    let failure = JobSyncContext::new(&view, now).and_then(|context| failure_reason(&context));
    (super::plan::plan(&view, now), failure)
}

fn failure_reason(context: &JobSyncContext<'_>) -> Option<String> {
    let has_failed_index = context.failed_indexes.as_ref().is_some_and(|failed| !failed.is_empty());
    match &context.finish_condition {
        Some(outcome) if !outcome.success => Some(outcome.reason.clone()),
        // The Job itself fails only once its other indexes have finished.
        None if has_failed_index => Some(FAILED_INDEXES.to_owned()),
        _ => None,
    }
}
