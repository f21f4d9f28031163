//! Plans a Job without informers.

use super::sync_context::JobSyncContext;
use super::{JobReconcileInput, is_finished, is_managed_externally};
use crate::objects::pods::Pod;
use crate::runner::Plan;
use crate::workloads::claim::ClaimedObjects;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;
use std::sync::Arc;

/// Returns a Job whose deadline never comes, or `None` if another controller manages it.
pub(crate) fn without_deadline(mut job: Job) -> Option<Job> {
    job.spec.as_mut()?.active_deadline_seconds = None;
    Some(job).filter(|job| !is_managed_externally(job))
}

/// Returns the plan for a Job, and why it or one of its indexes has failed.
pub(crate) fn plan(job: &Arc<Job>, pods: Vec<Arc<Pod>>, now: Timestamp) -> (Plan, Option<String>) {
    let running = (!is_finished(job)).then(|| (Arc::clone(job), ClaimedObjects::all_owned(pods)));
    let view = JobReconcileInput { running, orphan_pods: Vec::new(), backoff_end: None };

    let failure = JobSyncContext::new(&view, now).and_then(|context| context.failure_reason());
    (super::plan::plan(&view, now), failure)
}

impl JobSyncContext<'_> {
    fn failure_reason(&self) -> Option<String> {
        match &self.finish_condition {
            Some(outcome) => (!outcome.success).then(|| outcome.reason.clone()),
            None => {
                self.failed_indexes.as_ref().filter(|all| all.len() > 0).map(|_| "FailedIndexes".to_owned())
            }
        }
    }
}
