//! Plans the actions for one CronJob.

use super::CronJobReconcileInput;
use super::schedule::{CronSchedule, time_zone};
use super::timing::{ScheduleTimeCalculator, UnmetScheduleTime};
use crate::runner::{
    Action, Delete, EventToRecord, Plan, SuccessFailureEvents, Target, controller_reference, reference,
};
use crate::workloads::job::{finished_condition, is_finished};
use jiff::{SignedDuration, Timestamp, tz::TimeZone};
use k8s_openapi::api::batch::v1::{CronJob, CronJobSpec, CronJobStatus, Job};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{ObjectMeta, PropagationPolicy};
use kube_ctrl_informer::Field;
use std::sync::Arc;

/// The annotation that holds a Job's scheduled time.
const SCHEDULED_TIMESTAMP_ANNOTATION: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";

/// Accumulates the new status and the actions while a CronJob is planned.
struct CronJobPlanner<'a> {
    cron: &'a CronJob,
    spec: &'a CronJobSpec,
    jobs: &'a [Arc<Job>],
    status: CronJobStatus,
    actions: Vec<Action>,
}

/// Plans one reconcile of a CronJob. The status is written before a new Job is created, so `status.active`
/// lists that Job only after a later reconcile.
pub(super) fn plan(view: &CronJobReconcileInput, now: Timestamp) -> Plan {
    let cron = view.cron_job.as_ref();
    let Some(spec) = cron.spec.given() else { return Plan::nothing() };
    let status = cron.status.clone().unwrap_or_default();
    let mut planner = CronJobPlanner { cron, spec, jobs: &view.jobs, status, actions: Vec::new() };
    let mut job_writes = planner.enforce_history_limits();
    planner.update_status_from_jobs();
    planner.remove_missing_jobs();

    let mut requeue_at = None;
    if cron.metadata.deletion_timestamp.is_none() && spec.suspend != Some(true) {
        match planner.parse_schedule() {
            Ok((schedule, zone)) => {
                let last_scheduled =
                    planner.status.last_schedule_time.as_ref().or(cron.metadata.creation_timestamp.as_ref());
                let timing = ScheduleTimeCalculator {
                    schedule: &schedule,
                    last_scheduled: last_scheduled.map_or(now, |time| time.0),
                    now,
                };
                if !view.is_rescheduled {
                    job_writes.extend(planner.start_due_job(&timing, &zone));
                }
                requeue_at = timing.requeue_time();
            }
            Err(event) => planner.actions.push((*event).into()),
        }
    }

    if planner.status != cron.status.clone().unwrap_or_default() {
        let updated = CronJob { status: Some(planner.status), ..cron.clone() };
        planner.actions.push(Action::UpdateStatus(updated.into()));
    }
    // An old Job that cannot be deleted must not hold up the new one, nor the other way round.
    planner.actions.extend((!job_writes.is_empty()).then_some(Action::Together(job_writes)));
    Plan::of(planner.actions).again_at(requeue_at, now)
}

/// Returns the scheduled time of the Job that is due now.
pub(super) fn due_time(view: &CronJobReconcileInput, now: Timestamp) -> Option<Timestamp> {
    let cron = view.cron_job.as_ref();
    let spec = view.cron_job.spec.given()?;
    let status = cron.status.clone().unwrap_or_default();
    let last_scheduled =
        status.last_schedule_time.as_ref().or(cron.metadata.creation_timestamp.as_ref()).map(|time| time.0);
    let mut planner = CronJobPlanner { cron, spec, jobs: &[], status, actions: Vec::new() };
    let (schedule, _) = planner.parse_schedule().ok()?;
    let timing =
        ScheduleTimeCalculator { schedule: &schedule, last_scheduled: last_scheduled.unwrap_or(now), now };
    timing.due(spec.starting_deadline_seconds).map(|due| due.at)
}

fn job_name(job: &Job) -> &str {
    job.metadata.name.as_deref().unwrap_or_default()
}

/// Returns a Job's scheduled time from its annotation.
fn scheduled_time(job: &Job) -> Option<Timestamp> {
    job.metadata.annotations.as_ref()?.get(SCHEDULED_TIMESTAMP_ANNOTATION)?.parse().ok()
}

impl CronJobPlanner<'_> {
    fn record_event(&mut self, event: EventToRecord) {
        self.actions.push(event.into());
    }

    /// Updates the status from the CronJob's existing Jobs.
    fn update_status_from_jobs(&mut self) {
        let last = self.status.last_schedule_time.as_ref().map(|time| time.0);
        for job in self.jobs {
            let active = self.status.active.get_or_insert_default();
            let recorded = active.iter().position(|recorded| recorded.uid == job.metadata.uid);
            let new = scheduled_time(job).filter(|at| last.is_none_or(|last| *at > last));
            match (recorded, finished_condition(job)) {
                (Some(at), Some(condition)) => {
                    active.remove(at);
                    let message =
                        format!("Saw completed job: {}, condition: {}", job_name(job), condition.type_);
                    self.record_event(EventToRecord::normal(self.cron, "SawCompletedJob", message));
                }
                // The controller created this Job, but has not recorded it in the status yet.
                (None, None) if new.is_some() => active.push(reference(job.as_ref())),
                (None, None) => {
                    let message =
                        format!("Saw a job that the controller did not create or forgot: {}", job_name(job));
                    self.record_event(EventToRecord::warning(self.cron, "UnexpectedJob", message));
                }
                _ => {}
            }
            let recorded = self.status.last_schedule_time.as_ref().map(|time| time.0);
            self.status.last_schedule_time = new.max(recorded).map(Time);
            let success = job.status.as_ref().and_then(|status| status.completion_time.clone());
            let success = success
                .filter(|_| finished_condition(job).is_some_and(|condition| condition.type_ == "Complete"));
            let recorded = self.status.last_successful_time.take().map(|time| time.0);
            self.status.last_successful_time = success.map(|time| time.0).max(recorded).map(Time);
        }
    }

    fn remove_missing_jobs(&mut self) {
        let exists = |uid: &Option<String>| self.jobs.iter().any(|job| job.metadata.uid == *uid);
        let active = self.status.active.take().unwrap_or_default();
        let (left, gone): (Vec<_>, Vec<_>) = active.into_iter().partition(|recorded| exists(&recorded.uid));
        self.status.active = Some(left).filter(|left| !left.is_empty());
        for job in gone {
            let message = format!("Active job went missing: {}", job.name.unwrap_or_default());
            self.record_event(EventToRecord::normal(self.cron, "MissingJob", message));
        }
    }

    /// Returns the deletions of the oldest finished Jobs beyond the history limits.
    fn enforce_history_limits(&mut self) -> Vec<Action> {
        let mut deletions = Vec::new();
        let limits = [
            ("Complete", self.spec.successful_jobs_history_limit.unwrap_or(3)),
            ("Failed", self.spec.failed_jobs_history_limit.unwrap_or(1)),
        ];
        for (condition_type, limit) in limits {
            let is_match = |job: &&Arc<Job>| {
                finished_condition(job).is_some_and(|condition| condition.type_ == condition_type)
            };
            let mut finished_jobs: Vec<&Arc<Job>> = self.jobs.iter().filter(is_match).collect();
            let start = |job: &Job| Some(job.status.as_ref()?.start_time.as_ref()?.0);
            finished_jobs.sort_by_key(|job| (start(job).is_none(), start(job), job.metadata.name.clone()));
            let surplus = finished_jobs.len().saturating_sub(usize::try_from(limit).unwrap_or(0));
            for job in finished_jobs.into_iter().take(surplus) {
                self.status.active.get_or_insert_default().retain(|active| active.uid != job.metadata.uid);
                deletions.extend(delete_job(self.cron, job));
            }
        }
        deletions
    }

    fn parse_schedule(&mut self) -> Result<(CronSchedule, TimeZone), Box<EventToRecord>> {
        let text = &self.spec.schedule;
        let name = self.spec.time_zone.as_deref();
        let zone = time_zone(name).map_err(|why| {
            let message = format!("invalid timeZone: {:?}: {why}", name.unwrap_or_default());
            Box::new(EventToRecord::warning(self.cron, "UnknownTimeZone", message))
        })?;
        if text.contains("TZ") {
            let message = format!(
                "CRON_TZ or TZ used in schedule {text:?} is not officially supported, see https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/ for more details"
            );
            self.record_event(EventToRecord::warning(self.cron, "UnsupportedSchedule", message));
        }
        let schedule = CronSchedule::parse(text, zone.clone()).map_err(|why| {
            let message = format!("unparseable schedule: {text:?} : {why}");
            Box::new(EventToRecord::warning(self.cron, "UnparseableSchedule", message))
        })?;
        let created =
            self.cron.metadata.creation_timestamp.as_ref().map_or(Timestamp::UNIX_EPOCH, |time| time.0);
        if schedule.next(created).is_none() {
            let message = format!(
                "invalid schedule: {text} : time difference between two schedules is less than 1 second"
            );
            return Err(Box::new(EventToRecord::warning(self.cron, "InvalidSchedule", message)));
        }
        Ok((schedule, zone))
    }

    /// Returns the action that creates the Job now due, unless the starting deadline has passed or the
    /// concurrency policy forbids it.
    fn start_due_job(&mut self, timing: &ScheduleTimeCalculator<'_>, zone: &TimeZone) -> Option<Action> {
        let UnmetScheduleTime { at, too_many_missed: many_missed } =
            timing.due(self.spec.starting_deadline_seconds)?;
        if many_missed {
            let message = "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew";
            self.record_event(EventToRecord::warning(self.cron, "TooManyMissedTimes", message));
        }
        let deadline = self.spec.starting_deadline_seconds.map(SignedDuration::from_secs);
        if deadline.is_some_and(|deadline| timing.now.duration_since(at) > deadline) {
            let message =
                format!("Missed scheduled time to start a job: {}", at.strftime("%a, %d %b %Y %H:%M:%S %z"));
            self.record_event(EventToRecord::warning(self.cron, "MissSchedule", message));
            return None;
        }

        let job = build_job(self.cron, self.spec, at, zone);
        // Runs within one minute share a name, and Jobs of old releases lack the annotation.
        let existing = self.jobs.iter().find(|existing| existing.metadata.name == job.metadata.name);
        if existing.is_some_and(|existing| self.is_active(existing)) {
            return None;
        }

        let running: Vec<Arc<Job>> = self.jobs.iter().filter(|job| self.is_active(job)).cloned().collect();
        match self.spec.concurrency_policy.as_deref() {
            Some("Forbid") if !running.is_empty() => {
                let message =
                    "Not starting job because prior execution is running and concurrency policy is Forbid";
                self.record_event(EventToRecord::normal(self.cron, "JobAlreadyActive", message));
                return None;
            }
            Some("Replace") => {
                self.actions.extend(running.iter().filter_map(|job| delete_job(self.cron, job)));
                self.status.active = None;
            }
            _ => {}
        }

        if let Some(existing) = existing {
            self.status.active.get_or_insert_default().push(reference(existing.as_ref()));
            self.status.last_schedule_time = Some(Time(at));
            return None;
        }

        let done = ("SuccessfulCreate", "Created job ");
        let failed = ("FailedCreate", "Error creating job: ".into());
        let announce = SuccessFailureEvents { about: reference(self.cron), done: Some(done), failed };
        Some(Action::Create(job.into(), Some(Box::new(announce))))
    }

    fn is_active(&self, job: &Job) -> bool {
        let mut active = self.status.active.iter().flatten();
        !is_finished(job) && active.any(|recorded| recorded.uid == job.metadata.uid)
    }
}

/// Builds the Job for the scheduled time `at`.
pub(crate) fn build_job(owner: &CronJob, spec: &CronJobSpec, at: Timestamp, zone: &TimeZone) -> Job {
    let template = spec.job_template.clone();
    let meta = template.metadata.unwrap_or_default();
    let mut annotations = meta.annotations.unwrap_or_default();
    let local = at.to_zoned(zone.clone());
    let format = if local.offset().seconds() == 0 { "%Y-%m-%dT%H:%M:%SZ" } else { "%Y-%m-%dT%H:%M:%S%:z" };
    annotations.insert(SCHEDULED_TIMESTAMP_ANNOTATION.into(), local.strftime(format).to_string());
    let cron = owner.metadata.name.as_deref().unwrap_or_default();
    let metadata = ObjectMeta {
        name: Some(format!("{cron}-{}", at.as_second() / 60)),
        namespace: owner.metadata.namespace.clone(),
        labels: meta.labels,
        annotations: Some(annotations),
        owner_references: Some(vec![controller_reference(owner)]),
        ..ObjectMeta::default()
    };
    Job { metadata, spec: template.spec, status: None }
}

fn delete_job(cron: &CronJob, job: &Arc<Job>) -> Option<Action> {
    if job.metadata.deletion_timestamp.is_some() {
        return None;
    }
    let done = ("SuccessfulDelete", "Deleted job ");
    let failed = ("FailedDelete", "Deleted job: ".into());
    let announce = Some(SuccessFailureEvents { about: reference(cron), done: Some(done), failed });
    let propagation = Some(PropagationPolicy::Background);
    Some(Delete { announce, propagation, ..Delete::of(Target::of(job.as_ref())) }.into())
}
