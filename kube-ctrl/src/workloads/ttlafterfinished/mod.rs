//! Deletes finished Jobs once their `ttlSecondsAfterFinished` has expired.

use crate::error::Result;
use crate::metrics::MetricSample;
use crate::runner::{
    Action, Delete, Informer, Informers, Key, Plan, Reconcile, ReconcileSummary, Target, Wiring,
};
use crate::workloads::job::finished_condition;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::Job;
use kube::api::PropagationPolicy;
use std::sync::Arc;

/// The histogram of the time between the end of a Job's TTL and its deletion.
const DELETION_DURATION: &str = "ttl_after_finished_controller_job_deletion_duration_seconds";

/// The `ttl-after-finished-controller`, which deletes expired Jobs with their pods.
#[derive(Debug)]
pub(crate) struct TtlAfterFinishedController {
    jobs: Informer<Job>,
}

impl TtlAfterFinishedController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        Self { jobs: informers.get() }
    }
}

/// Returns the time at which a Job's TTL expires, or `None` if the Job is unfinished or has no TTL.
fn expiration_time(job: &Job) -> Option<Timestamp> {
    let seconds = job.spec.as_ref()?.ttl_seconds_after_finished?;
    let finished_at = finished_condition(job)?.last_transition_time.as_ref()?.0;
    finished_at.checked_add(SignedDuration::from_secs(seconds.into())).ok()
}

impl Reconcile for TtlAfterFinishedController {
    type View = Arc<Job>;

    fn name(&self) -> &'static str {
        "ttl-after-finished-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Job>();
    }

    async fn observe(&self, key: &Key) -> Result<Option<Arc<Job>>> {
        Ok(self.jobs.get(key).filter(|job| job.metadata.deletion_timestamp.is_none()))
    }

    fn plan(&self, job: &Arc<Job>, now: Timestamp) -> Plan {
        let Some(expires_at) = expiration_time(job) else { return Plan::nothing() };
        if expires_at > now {
            return Plan::nothing().again_at(Some(expires_at), now);
        }

        let delete = Delete {
            // The precondition guards against a TTL that was extended after the Job was cached.
            resource_version: job.metadata.resource_version.clone(),
            propagation: Some(PropagationPolicy::Foreground),
            ..Delete::of(Target::of(job.as_ref()))
        };
        Plan::of(vec![Action::from(delete)])
    }

    fn count(&self, job: &Arc<Job>, summary: &ReconcileSummary<'_>) -> Vec<MetricSample> {
        if summary.steps.deleted == 0 || summary.outcome.is_err() {
            return Vec::new();
        }
        let Some(expired_at) = expiration_time(job) else { return Vec::new() };
        vec![MetricSample::of(DELETION_DURATION, [], summary.seconds_since(expired_at))]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::time::Duration;

    #[test]
    fn finished_job_is_deleted_after_ttl() {
        let controller = TtlAfterFinishedController { jobs: Informer::default() };
        let now: Timestamp = "2026-01-01T00:01:00Z".parse().unwrap();
        let check = |ttl: Option<i32>, state: &str, deletes: bool, again: Option<u64>| {
            let condition =
                json!({"type": state, "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"});
            let spec = json!({"ttlSecondsAfterFinished": ttl});
            let job = json!({"metadata": {"name": "j"}, "spec": spec, "status": {"conditions": [condition]}});
            let plan = controller.plan(&Arc::new(serde_json::from_value(job).unwrap()), now);
            let expected = (deletes, again.map(Duration::from_secs));
            assert_eq!((!plan.actions.is_empty(), plan.requeue), expected, "{ttl:?} {state}");
        };
        check(None, "Complete", false, None);
        check(Some(60), "Suspended", false, None);
        check(Some(60), "Complete", true, None);
        check(Some(0), "Failed", true, None);
        check(Some(90), "Complete", false, Some(30));
    }
}
