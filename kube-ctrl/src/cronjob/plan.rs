//! What to do for one CronJob.

use super::View;
use super::schedule::{Schedule, zone};
use super::timing::{Due, Timing};
use crate::job::{finished, is_finished};
use crate::runner::{Action, Announce, Delete, Note, Plan, Target, controller_reference, reference};
use jiff::{SignedDuration, Timestamp, tz::TimeZone};
use k8s_openapi::api::batch::v1::{CronJob, CronJobSpec, CronJobStatus, Job};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{ObjectMeta, PropagationPolicy};
use kube_ctrl_informer::Field;
use std::sync::Arc;

/// The annotation with the time that a job was due.
const DUE: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";

/// A CronJob while its plan is being made.
struct Steps<'a> {
    cron: &'a CronJob,
    spec: &'a CronJobSpec,
    jobs: &'a [Arc<Job>],
    status: CronJobStatus,
    actions: Vec<Action>,
}

/// The next steps. The status is written before a job starts, and names it afterwards.
pub(super) fn plan(view: &View, now: Timestamp) -> Plan {
    let cron = view.cron.as_ref();
    let Some(spec) = cron.spec.given() else { return Plan::nothing() };
    let status = cron.status.clone().unwrap_or_default();
    let mut steps = Steps { cron, spec, jobs: &view.jobs, status, actions: Vec::new() };
    steps.note_jobs();
    steps.forget_missing();
    steps.clean_up();
    let mut start = None;
    let mut again = None;
    if cron.metadata.deletion_timestamp.is_none() && spec.suspend != Some(true) {
        match steps.schedule() {
            Ok((schedule, zone)) => {
                let served =
                    steps.status.last_schedule_time.as_ref().or(cron.metadata.creation_timestamp.as_ref());
                let timing = Timing { schedule: &schedule, served: served.map_or(now, |time| time.0), now };
                start = steps.start(&timing, &zone);
                again = timing.next();
            }
            Err(note) => steps.actions.push((*note).into()),
        }
    }
    let changed = Some(&steps.status) != cron.status.as_ref() && steps.status != CronJobStatus::default();
    if changed {
        let updated = CronJob { status: Some(steps.status), ..cron.clone() };
        steps.actions.push(Action::UpdateStatus(updated.into()));
    }
    steps.actions.extend(start);
    Plan::of(steps.actions).again_at(again, now)
}

/// The time for which a job is started now.
pub(super) fn due(view: &View, now: Timestamp) -> Option<Timestamp> {
    let (cron, spec) = (view.cron.as_ref(), view.cron.spec.given()?);
    let status = cron.status.clone().unwrap_or_default();
    let served =
        status.last_schedule_time.as_ref().or(cron.metadata.creation_timestamp.as_ref()).map(|time| time.0);
    let mut steps = Steps { cron, spec, jobs: &[], status, actions: Vec::new() };
    let (schedule, _) = steps.schedule().ok()?;
    let timing = Timing { schedule: &schedule, served: served.unwrap_or(now), now };
    timing.due(spec.starting_deadline_seconds).map(|due| due.at)
}

fn name(job: &Job) -> &str {
    job.metadata.name.as_deref().unwrap_or_default()
}

/// When a job was due.
fn due_at(job: &Job) -> Option<Timestamp> {
    job.metadata.annotations.as_ref()?.get(DUE)?.parse().ok()
}

impl Steps<'_> {
    fn tell(&mut self, note: Note) {
        self.actions.push(note.into());
    }

    /// Brings the status up to date with the jobs that there are.
    fn note_jobs(&mut self) {
        let last = self.status.last_schedule_time.as_ref().map(|time| time.0);
        for job in self.jobs {
            let active = self.status.active.get_or_insert_default();
            let known = active.iter().position(|known| known.uid == job.metadata.uid);
            let new = due_at(job).filter(|at| last.is_none_or(|last| *at > last));
            match (known, finished(job)) {
                (Some(at), Some(condition)) => {
                    active.remove(at);
                    let message = format!("Saw completed job: {}, condition: {}", name(job), condition.type_);
                    self.tell(Note::normal(self.cron, "SawCompletedJob", message));
                }
                // Started by us, though nobody could write that down any more.
                (None, None) if new.is_some() => active.push(reference(job.as_ref())),
                (None, None) => {
                    let message =
                        format!("Saw a job that the controller did not create or forgot: {}", name(job));
                    self.tell(Note::warning(self.cron, "UnexpectedJob", message));
                }
                _ => {}
            }
            let known = self.status.last_schedule_time.as_ref().map(|time| time.0);
            self.status.last_schedule_time = new.max(known).map(Time);
            let success = job.status.as_ref().and_then(|status| status.completion_time.clone());
            let success = success.filter(|_| finished(job).is_some_and(|over| over.type_ == "Complete"));
            let known = self.status.last_successful_time.take().map(|time| time.0);
            self.status.last_successful_time = success.map(|time| time.0).max(known).map(Time);
        }
    }

    fn forget_missing(&mut self) {
        let there = |uid: &Option<String>| self.jobs.iter().any(|job| job.metadata.uid == *uid);
        let active = self.status.active.take().unwrap_or_default();
        let (left, gone): (Vec<_>, Vec<_>) = active.into_iter().partition(|known| there(&known.uid));
        self.status.active = Some(left).filter(|left| !left.is_empty());
        for job in gone {
            let message = format!("Active job went missing: {}", job.name.unwrap_or_default());
            self.tell(Note::normal(self.cron, "MissingJob", message));
        }
    }

    /// Deletes the oldest jobs beyond what is to be kept.
    fn clean_up(&mut self) {
        let limits = [
            ("Complete", self.spec.successful_jobs_history_limit.unwrap_or(3)),
            ("Failed", self.spec.failed_jobs_history_limit.unwrap_or(1)),
        ];
        for (how, limit) in limits {
            let over = |job: &&Arc<Job>| finished(job).is_some_and(|condition| condition.type_ == how);
            let mut ended: Vec<&Arc<Job>> = self.jobs.iter().filter(over).collect();
            let start = |job: &Job| Some(job.status.as_ref()?.start_time.as_ref()?.0);
            ended.sort_by_key(|job| (start(job).is_none(), start(job), job.metadata.name.clone()));
            let surplus = ended.len().saturating_sub(usize::try_from(limit).unwrap_or(0));
            let doomed = ended.into_iter().take(surplus);
            self.actions.extend(doomed.filter_map(|job| delete(self.cron, job)));
        }
    }

    fn schedule(&mut self) -> Result<(Schedule, TimeZone), Box<Note>> {
        let (text, name) = (&self.spec.schedule, self.spec.time_zone.as_deref());
        let zone = zone(name).map_err(|why| {
            let message = format!("invalid timeZone: {:?}: {why}", name.unwrap_or_default());
            Box::new(Note::warning(self.cron, "UnknownTimeZone", message))
        })?;
        if text.contains("TZ") {
            let message = format!(
                "CRON_TZ or TZ used in schedule {text:?} is not officially supported, see https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/ for more details"
            );
            self.tell(Note::warning(self.cron, "UnsupportedSchedule", message));
        }
        let schedule = Schedule::parse(text, zone.clone()).map_err(|why| {
            let message = format!("unparseable schedule: {text:?} : {why}");
            Box::new(Note::warning(self.cron, "UnparseableSchedule", message))
        })?;
        let made =
            self.cron.metadata.creation_timestamp.as_ref().map_or(Timestamp::UNIX_EPOCH, |time| time.0);
        if schedule.next(made).is_none() {
            let message = format!(
                "invalid schedule: {text} : time difference between two schedules is less than 1 second"
            );
            return Err(Box::new(Note::warning(self.cron, "InvalidSchedule", message)));
        }
        Ok((schedule, zone))
    }

    /// The job that is due now, unless it is too late for it or another one keeps it from running.
    fn start(&mut self, timing: &Timing<'_>, zone: &TimeZone) -> Option<Action> {
        let Due { at, many_missed } = timing.due(self.spec.starting_deadline_seconds)?;
        if many_missed {
            let message = "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew";
            self.tell(Note::warning(self.cron, "TooManyMissedTimes", message));
        }
        let deadline = self.spec.starting_deadline_seconds.map(SignedDuration::from_secs);
        if deadline.is_some_and(|deadline| timing.now.duration_since(at) > deadline) {
            let message =
                format!("Missed scheduled time to start a job: {}", at.strftime("%a, %d %b %Y %H:%M:%S %z"));
            self.tell(Note::warning(self.cron, "MissSchedule", message));
            return None;
        }
        let running: Vec<Arc<Job>> = self.jobs.iter().filter(|job| self.is_active(job)).cloned().collect();
        match self.spec.concurrency_policy.as_deref() {
            Some("Forbid") if !running.is_empty() => {
                let message =
                    "Not starting job because prior execution is running and concurrency policy is Forbid";
                self.tell(Note::normal(self.cron, "JobAlreadyActive", message));
                return None;
            }
            Some("Replace") => {
                self.actions.extend(running.iter().filter_map(|job| delete(self.cron, job)));
                self.status.active = None;
            }
            _ => {}
        }
        let (done, failed) =
            (("SuccessfulCreate", "Created job "), ("FailedCreate", "Error creating job: ".into()));
        let announce = Announce { about: reference(self.cron), done: Some(done), failed };
        Some(Action::Create(self.job(at, zone).into(), Some(Box::new(announce))))
    }

    fn is_active(&self, job: &Job) -> bool {
        let mut active = self.status.active.iter().flatten();
        !is_finished(job) && active.any(|known| known.uid == job.metadata.uid)
    }

    fn job(&self, at: Timestamp, zone: &TimeZone) -> Job {
        let template = self.spec.job_template.clone();
        let meta = template.metadata.unwrap_or_default();
        let mut annotations = meta.annotations.unwrap_or_default();
        let local = at.to_zoned(zone.clone());
        let format =
            if local.offset().seconds() == 0 { "%Y-%m-%dT%H:%M:%SZ" } else { "%Y-%m-%dT%H:%M:%S%:z" };
        annotations.insert(DUE.into(), local.strftime(format).to_string());
        let cron = self.cron.metadata.name.as_deref().unwrap_or_default();
        let metadata = ObjectMeta {
            name: Some(format!("{cron}-{}", at.as_second() / 60)),
            namespace: self.cron.metadata.namespace.clone(),
            labels: meta.labels,
            annotations: Some(annotations),
            owner_references: Some(vec![controller_reference(self.cron)]),
            ..ObjectMeta::default()
        };
        Job { metadata, spec: template.spec, status: None }
    }
}

fn delete(cron: &CronJob, job: &Arc<Job>) -> Option<Action> {
    if job.metadata.deletion_timestamp.is_some() {
        return None;
    }
    let (done, failed) = (("SuccessfulDelete", "Deleted job "), ("FailedDelete", "Deleted job: ".into()));
    let announce = Some(Announce { about: reference(cron), done: Some(done), failed });
    let propagation = Some(PropagationPolicy::Background);
    Some(Delete { announce, propagation, ..Delete::of(Target::of(job.as_ref())) }.into())
}
