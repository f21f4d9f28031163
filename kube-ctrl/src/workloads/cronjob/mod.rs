//! Creates the Jobs of each CronJob on schedule.
//!
//! A Job's name is derived from its scheduled time, so a crash never starts one twice. Schedules without a time zone
//! are in UTC.

mod jobs;
mod plan;
mod schedule;
mod status;
#[cfg(test)]
mod tests;
mod timing;

pub(crate) use jobs::build_job;

use crate::error::Result;
use crate::metrics::MetricSample;
use crate::runner::{Change, Informer, Informers, Key, Plan, Reconcile, ReconcileSummary, Wiring};
use crate::workloads::claim::{self, BY_CONTROLLER};
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use kube_ctrl_informer::Field;
use parking_lot::Mutex;
use std::collections::HashSet;
use std::sync::Arc;

/// The histogram of the time between a Job's scheduled time and its creation.
const CREATION_SKEW: &str = "cronjob_controller_job_creation_skew_duration_seconds";

/// The `cronjob-controller`, which creates Jobs on a cron schedule.
#[derive(Debug)]
pub(crate) struct CronJobController {
    cron_jobs: Informer<CronJob>,
    jobs: Informer<Job>,
    /// The queued CronJobs whose last change was to the schedule.
    rescheduled: Arc<Mutex<HashSet<Key>>>,
}

/// The observed state of one CronJob.
#[derive(Debug)]
pub(crate) struct CronJobReconcileInput {
    cron_job: Arc<CronJob>,
    /// The Jobs that the CronJob controls.
    jobs: Vec<Arc<Job>>,
    /// Whether the schedule has just changed. The change itself starts no Job for a time that has passed.
    is_rescheduled: bool,
}

impl CronJobController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        let jobs: Informer<Job> = informers.get();
        jobs.index(BY_CONTROLLER, claim::controller_index_keys);
        Self { cron_jobs: informers.get(), jobs, rescheduled: Arc::default() }
    }
}

impl Reconcile for CronJobController {
    type View = CronJobReconcileInput;

    fn name(&self) -> &'static str {
        "cronjob-controller"
    }

    fn requeues_after_failure(&self) -> bool {
        true
    }

    fn wire(&self, wiring: &Wiring) {
        // Only a watch sees the previous schedule. This one enqueues nothing, which is left to the next.
        let rescheduled = self.rescheduled.clone();
        wiring.watch::<CronJob>(move |change| {
            track_rescheduling(&rescheduled, change);
            Vec::new()
        });
        wiring.primary::<CronJob>();

        let cron_jobs = self.cron_jobs.clone();
        wiring.watch::<Job>(move |change| claim::affected_owners(&cron_jobs, change));
    }

    async fn observe(&self, key: &Key) -> Result<Option<CronJobReconcileInput>> {
        let Some(cron_job) = self.cron_jobs.get(key) else { return Ok(None) };
        let jobs = self.jobs.by_index(BY_CONTROLLER, cron_job.metadata.uid.as_deref().unwrap_or_default());
        let is_rescheduled = self.rescheduled.lock().remove(key);
        Ok(Some(CronJobReconcileInput { cron_job, jobs, is_rescheduled }))
    }

    fn plan(&self, view: &CronJobReconcileInput, now: Timestamp) -> Plan {
        plan::plan(view, now)
    }

    fn count(&self, view: &CronJobReconcileInput, summary: &ReconcileSummary<'_>) -> Vec<MetricSample> {
        if summary.steps.created == 0 || summary.outcome.is_err() {
            return Vec::new();
        }
        let Some(scheduled_at) = plan::due_time(view, summary.now) else { return Vec::new() };
        vec![MetricSample::of(CREATION_SKEW, [], summary.seconds_since(scheduled_at))]
    }
}

/// Records whether a CronJob's latest change was to its schedule.
fn track_rescheduling(rescheduled: &Mutex<HashSet<Key>>, change: &Change<CronJob>) {
    let Some(cron_job) = change.latest() else { return };
    let key = Key::of(cron_job.as_ref());

    if is_schedule_change(change) {
        rescheduled.lock().insert(key);
    } else {
        rescheduled.lock().remove(&key);
    }
}

fn is_schedule_change(change: &Change<CronJob>) -> bool {
    let Some(old) = change.old.as_ref().and_then(|cron_job| cron_job.spec.given()) else { return false };
    let Some(new) = change.new.as_ref().and_then(|cron_job| cron_job.spec.given()) else { return false };
    old.schedule != new.schedule || old.time_zone != new.time_zone
}
