//! Plans the actions for one CronJob.

use super::CronJobReconcileInput;
use super::jobs::{build_job, create_job, delete_job};
use super::schedule::{CronSchedule, time_zone};
use super::timing::ScheduleTimeCalculator;
use crate::runner::{Action, EventToRecord, Key, Plan, reference};
use crate::workloads::job::{finished_condition, is_finished};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::{CronJob, CronJobSpec, CronJobStatus, Job};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube_ctrl_informer::Field;
use std::sync::Arc;

const DEFAULT_SUCCESSFUL_JOBS_LIMIT: i32 = 3;
const DEFAULT_FAILED_JOBS_LIMIT: i32 = 1;

/// Plans one reconcile of a CronJob. The status is written before a new Job is created, so `status.active`
/// lists that Job only after a later reconcile.
pub(super) fn plan(view: &CronJobReconcileInput, now: Timestamp) -> Plan {
    let cron_job = view.cron_job.as_ref();
    let Some(spec) = cron_job.spec.given() else { return Plan::nothing() };
    let mut planner = CronJobPlanner::new(view, spec);

    planner.truncate_history(
        "Complete",
        spec.successful_jobs_history_limit.unwrap_or(DEFAULT_SUCCESSFUL_JOBS_LIMIT),
    );
    planner.truncate_history("Failed", spec.failed_jobs_history_limit.unwrap_or(DEFAULT_FAILED_JOBS_LIMIT));
    planner.update_status();

    // A suspended or deleted CronJob still keeps track of its Jobs, but starts none.
    let mut requeue_at = None;
    let may_start = cron_job.metadata.deletion_timestamp.is_none() && spec.suspend != Some(true);
    if may_start && let Some((schedule, zone)) = planner.parse_schedule() {
        let timing = planner.timing(&schedule, now);
        if view.is_rescheduled {
            tracing::debug!(cron_job = %Key::of(cron_job), "schedule has changed, skipping times that have passed");
        } else {
            planner.start_due_job(&timing, &zone);
        }
        requeue_at = timing.requeue_time();
    }

    Plan::of(planner.into_actions()).again_at(requeue_at, now)
}

/// Returns the scheduled time of the Job that is due now.
pub(super) fn due_time(view: &CronJobReconcileInput, now: Timestamp) -> Option<Timestamp> {
    let spec = view.cron_job.spec.given()?;
    let mut planner = CronJobPlanner::new(view, spec);

    let (schedule, _zone) = planner.parse_schedule()?;
    let due = planner.timing(&schedule, now).due(spec.starting_deadline_seconds)?;
    Some(due.at)
}

/// Accumulates the new status and the actions while a CronJob is planned.
pub(super) struct CronJobPlanner<'a> {
    cron_job: &'a CronJob,
    spec: &'a CronJobSpec,
    pub(super) jobs: &'a [Arc<Job>],
    pub(super) status: CronJobStatus,
    /// The actions that precede the status update: Events, and the deletions of replaced Jobs.
    actions: Vec<Action>,
    /// The actions that follow the status update: the deletions of finished Jobs, and the creation of a new one.
    job_writes: Vec<Action>,
}

impl<'a> CronJobPlanner<'a> {
    fn new(view: &'a CronJobReconcileInput, spec: &'a CronJobSpec) -> Self {
        Self {
            cron_job: &view.cron_job,
            spec,
            jobs: &view.jobs,
            status: view.cron_job.status.clone().unwrap_or_default(),
            actions: Vec::new(),
            job_writes: Vec::new(),
        }
    }

    pub(super) fn record_normal(&mut self, reason: &'static str, message: impl Into<String>) {
        self.actions.push(EventToRecord::normal(self.cron_job, reason, message).into());
    }

    pub(super) fn record_warning(&mut self, reason: &'static str, message: impl Into<String>) {
        self.actions.push(EventToRecord::warning(self.cron_job, reason, message).into());
    }

    fn into_actions(self) -> Vec<Action> {
        let mut actions = self.actions;
        if self.status != self.cron_job.status.clone().unwrap_or_default() {
            let updated = CronJob { status: Some(self.status), ..self.cron_job.clone() };
            actions.push(Action::UpdateStatus(updated.into()));
        }

        // An old Job that cannot be deleted must not hold up the new one, nor the other way round.
        if !self.job_writes.is_empty() {
            actions.push(Action::Together(self.job_writes));
        }
        actions
    }

    /// Deletes the oldest Jobs that have finished with this condition, beyond the history limit.
    fn truncate_history(&mut self, condition_type: &str, limit: i32) {
        let mut finished: Vec<&Arc<Job>> = self
            .jobs
            .iter()
            .filter(|job| finished_condition(job).is_some_and(|condition| condition.type_ == condition_type))
            .collect();

        // Jobs without a start time sort last.
        finished.sort_by_key(|job| {
            let started =
                job.status.as_ref().and_then(|status| status.start_time.as_ref()).map(|time| time.0);
            (started.is_none(), started, job.metadata.name.clone())
        });

        let surplus = finished.len().saturating_sub(usize::try_from(limit).unwrap_or(0));
        for job in finished.into_iter().take(surplus) {
            if let Some(active) = &mut self.status.active {
                active.retain(|entry| entry.uid != job.metadata.uid);
            }
            if let Some(deletion) = delete_job(self.cron_job, job) {
                self.job_writes.push(deletion);
            }
        }
    }

    /// Returns the schedule and `spec.timeZone`. If either is invalid, records a warning and returns `None`.
    fn parse_schedule(&mut self) -> Option<(CronSchedule, TimeZone)> {
        let spec = self.spec;
        let text = &spec.schedule;

        let zone = match time_zone(spec.time_zone.as_deref()) {
            Ok(zone) => zone,
            Err(error) => {
                let name = spec.time_zone.as_deref().unwrap_or_default();
                self.record_warning("UnknownTimeZone", format!("invalid timeZone: {name:?}: {error}"));
                return None;
            }
        };

        if text.contains("TZ") {
            let message = format!(
                "CRON_TZ or TZ used in schedule {text:?} is not officially supported, see \
                 https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/ for more details"
            );
            self.record_warning("UnsupportedSchedule", message);
        }

        let schedule = match CronSchedule::parse(text, zone.clone()) {
            Ok(schedule) => schedule,
            Err(error) => {
                self.record_warning(
                    "UnparseableSchedule",
                    format!("unparseable schedule: {text:?} : {error}"),
                );
                return None;
            }
        };

        // A schedule may parse and yet name an impossible date, such as 31 February.
        let created = self.cron_job.metadata.creation_timestamp.as_ref();
        if schedule.next(created.map_or(Timestamp::UNIX_EPOCH, |time| time.0)).is_none() {
            let message = format!(
                "invalid schedule: {text} : time difference between two schedules is less than 1 second"
            );
            self.record_warning("InvalidSchedule", message);
            return None;
        }
        Some((schedule, zone))
    }

    fn timing<'s>(&self, schedule: &'s CronSchedule, now: Timestamp) -> ScheduleTimeCalculator<'s> {
        let created = self.cron_job.metadata.creation_timestamp.as_ref();
        let last_scheduled = self.status.last_schedule_time.as_ref().or(created).map_or(now, |time| time.0);
        ScheduleTimeCalculator { schedule, last_scheduled, now }
    }

    /// Creates the Job that is due now, unless the starting deadline has passed or the concurrency policy forbids it.
    fn start_due_job(&mut self, timing: &ScheduleTimeCalculator<'_>, zone: &TimeZone) {
        let Some(due) = timing.due(self.spec.starting_deadline_seconds) else { return };
        if due.too_many_missed {
            let message = "too many missed start times. \
                           Set or decrease .spec.startingDeadlineSeconds or check clock skew";
            self.record_warning("TooManyMissedTimes", message);
        }

        if let Some(deadline) = self.spec.starting_deadline_seconds
            && timing.now.duration_since(due.at) > SignedDuration::from_secs(deadline)
        {
            let time = due.at.strftime("%a, %d %b %Y %H:%M:%S %z");
            self.record_warning("MissSchedule", format!("Missed scheduled time to start a job: {time}"));
            return;
        }

        // The Job may exist although the status does not say so: runs within one minute share a name, and Jobs of
        // old releases lack the annotation.
        let job = build_job(self.cron_job, self.spec, due.at, zone);
        let existing = self.jobs.iter().find(|existing| existing.metadata.name == job.metadata.name);
        if existing.is_some_and(|existing| self.is_active(existing)) {
            return;
        }

        let running: Vec<&Arc<Job>> = self.jobs.iter().filter(|job| self.is_active(job)).collect();
        match self.spec.concurrency_policy.as_deref() {
            Some("Forbid") if !running.is_empty() => {
                let message =
                    "Not starting job because prior execution is running and concurrency policy is Forbid";
                self.record_normal("JobAlreadyActive", message);
                return;
            }
            // These deletions precede the creation, which is skipped if one of them fails.
            Some("Replace") => {
                self.actions.extend(running.into_iter().filter_map(|job| delete_job(self.cron_job, job)));
                self.status.active = None;
            }
            _ => {}
        }

        match existing {
            Some(existing) => {
                self.status.active.get_or_insert_default().push(reference(existing.as_ref()));
                self.status.last_schedule_time = Some(Time(due.at));
            }
            None => self.job_writes.push(create_job(self.cron_job, job)),
        }
    }

    /// Whether a Job is unfinished and listed in `status.active`.
    fn is_active(&self, job: &Job) -> bool {
        let active = self.status.active.as_deref().unwrap_or_default();
        !is_finished(job) && active.iter().any(|entry| entry.uid == job.metadata.uid)
    }
}
