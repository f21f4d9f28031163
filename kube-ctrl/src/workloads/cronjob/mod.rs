//! Creates the Jobs of each CronJob on schedule.
//!
//! A Job's name is derived from its scheduled time, so a crash never starts one twice. Schedules without a time zone
//! are in UTC.

mod plan;
mod schedule;
#[cfg(test)]
mod tests;
mod timing;

pub(crate) use plan::build_job;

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

fn is_schedule_change(change: &Change<CronJob>) -> bool {
    let [old, new] = [&change.old, &change.new].map(|cron| cron.as_ref()?.spec.given());
    old.zip(new).is_some_and(|(old, new)| old.schedule != new.schedule || old.time_zone != new.time_zone)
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
        let rescheduled = self.rescheduled.clone();
        wiring.watch::<CronJob>(move |change| {
            let Some(key) = change.latest().map(|cron| Key::of(cron.as_ref())) else { return Vec::new() };
            match is_schedule_change(change) {
                true => rescheduled.lock().insert(key),
                false => rescheduled.lock().remove(&key),
            };
            Vec::new()
        });
        wiring.primary::<CronJob>();

        let cron_jobs = self.cron_jobs.clone();
        wiring.watch::<Job>(move |change| claim::affected_owners(&cron_jobs, change));
    }

    async fn observe(&self, key: &Key) -> Result<Option<CronJobReconcileInput>> {
        let Some(cron) = self.cron_jobs.get(key) else { return Ok(None) };
        let jobs = self.jobs.by_index(BY_CONTROLLER, cron.metadata.uid.as_deref().unwrap_or_default());
        let is_rescheduled = self.rescheduled.lock().remove(key);
        Ok(Some(CronJobReconcileInput { cron_job: cron, jobs, is_rescheduled }))
    }

    fn plan(&self, view: &CronJobReconcileInput, now: Timestamp) -> Plan {
        plan::plan(view, now)
    }

    fn count(
        &self,
        view: &CronJobReconcileInput,
        reconciliation: &ReconcileSummary<'_>,
    ) -> Vec<MetricSample> {
        let started = reconciliation.steps.created > 0 && reconciliation.outcome.is_ok();
        let due = if started { plan::due_time(view, reconciliation.now) } else { None };
        let skew = |at| {
            MetricSample::of(
                "cronjob_controller_job_creation_skew_duration_seconds",
                [],
                reconciliation.seconds_since(at),
            )
        };
        due.map(skew).into_iter().collect()
    }
}
