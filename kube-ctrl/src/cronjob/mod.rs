//! Creates the Jobs of each CronJob on schedule.
//!
//! A Job's name is derived from its scheduled time, so a crash never starts one twice. Schedules without a time zone
//! are in UTC.

mod plan;
mod schedule;
#[cfg(test)]
mod tests;
mod timing;

use crate::Result;
use crate::claim::{self, BY_CONTROLLER};
use crate::metrics::Tally;
use crate::runner::{Informer, Informers, Key, Look, Plan, Reconcile, Wiring};
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use std::sync::Arc;

/// The controller `cronjob-controller`.
#[derive(Debug)]
pub struct CronJobController {
    crons: Informer<CronJob>,
    jobs: Informer<Job>,
}

/// The observed state of one CronJob.
#[derive(Debug)]
pub struct View {
    cron: Arc<CronJob>,
    /// The jobs that it controls.
    jobs: Vec<Arc<Job>>,
}

impl CronJobController {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>) -> Self {
        let jobs: Informer<Job> = informers.get();
        jobs.index(BY_CONTROLLER, claim::controller_words);
        Self { crons: informers.get(), jobs }
    }
}

impl Reconcile for CronJobController {
    type View = View;

    fn name(&self) -> &'static str {
        "cronjob-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<CronJob>();
        let crons = self.crons.clone();
        wiring.watch::<Job>(move |change| claim::owners_of(&crons, change));
    }

    async fn observe(&self, key: &Key) -> Result<Option<View>> {
        let Some(cron) = self.crons.get(key) else { return Ok(None) };
        let jobs = self.jobs.by_index(BY_CONTROLLER, cron.metadata.uid.as_deref().unwrap_or_default());
        Ok(Some(View { cron, jobs }))
    }

    fn plan(&self, view: &View, now: Timestamp) -> Plan {
        plan::plan(view, now)
    }

    fn count(&self, view: &View, look: &Look<'_>) -> Vec<Tally> {
        let started = look.steps.created > 0 && look.outcome.is_ok();
        let due = if started { plan::due(view, look.now) } else { None };
        let late =
            |at| Tally::of("cronjob_controller_job_creation_skew_duration_seconds", [], look.since(at));
        due.map(late).into_iter().collect()
    }
}
