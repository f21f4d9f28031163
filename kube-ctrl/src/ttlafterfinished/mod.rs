//! Deletes finished Jobs once their `ttlSecondsAfterFinished` has expired.

use crate::Result;
use crate::job::finished;
use crate::metrics::Tally;
use crate::runner::{Action, Delete, Informer, Informers, Key, Look, Plan, Reconcile, Target, Wiring};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::Job;
use kube::api::PropagationPolicy;
use std::sync::Arc;

/// The controller `ttl-after-finished-controller`.
#[derive(Debug)]
pub struct TtlAfterFinishedController {
    jobs: Informer<Job>,
}

impl TtlAfterFinishedController {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>) -> Self {
        Self { jobs: informers.get() }
    }
}

/// When a job is to go; none if it is not over, or may stay.
fn expires(job: &Job) -> Option<Timestamp> {
    let seconds = job.spec.as_ref()?.ttl_seconds_after_finished?;
    let over = finished(job)?.last_transition_time.as_ref()?.0;
    over.checked_add(SignedDuration::from_secs(seconds.into())).ok()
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
        match expires(job) {
            Some(at) if at <= now => {
                // The job may have been changed to stay longer since it was seen.
                let resource_version = job.metadata.resource_version.clone();
                let propagation = Some(PropagationPolicy::Foreground);
                let target = Target::of(job.as_ref());
                Plan::of(vec![Action::from(Delete { resource_version, propagation, ..Delete::of(target) })])
            }
            at => Plan::nothing().again_at(at, now),
        }
    }

    fn count(&self, job: &Arc<Job>, look: &Look<'_>) -> Vec<Tally> {
        let due = expires(job).filter(|_| look.steps.deleted > 0 && look.outcome.is_ok());
        let late =
            |at| Tally::of("ttl_after_finished_controller_job_deletion_duration_seconds", [], look.since(at));
        due.map(late).into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::time::Duration;

    #[test]
    fn a_job_goes_when_it_has_been_over_for_long_enough() {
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
