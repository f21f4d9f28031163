//! Updates the status of a CronJob from its Jobs.

use super::jobs::scheduled_time;
use super::plan::CronJobPlanner;
use crate::runner::reference;
use crate::workloads::fields::omit_empty;
use crate::workloads::job::finished_condition;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

impl CronJobPlanner<'_> {
    /// Updates `active`, `lastScheduleTime` and `lastSuccessfulTime`, with an Event for each surprise or finished Job.
    pub(super) fn update_status(&mut self) {
        let last_recorded = self.status.last_schedule_time.as_ref().map(|time| time.0);

        for job in self.jobs {
            // The status is written before a Job is created, so a Job scheduled after it has yet to be recorded.
            let unrecorded_time =
                scheduled_time(job).filter(|&time| last_recorded.is_none_or(|last| time > last));
            if let Some(time) = unrecorded_time {
                advance(&mut self.status.last_schedule_time, time);
            }
            if let Some(time) = success_time(job) {
                advance(&mut self.status.last_successful_time, time);
            }

            let name = job.metadata.name.as_deref().unwrap_or_default();
            let active = self.status.active.get_or_insert_default();
            let position = active.iter().position(|entry| entry.uid == job.metadata.uid);
            match (position, finished_condition(job)) {
                (Some(position), Some(condition)) => {
                    active.remove(position);
                    let message = format!("Saw completed job: {name}, condition: {}", condition.type_);
                    self.record_normal("SawCompletedJob", message);
                }
                (None, None) if unrecorded_time.is_some() => active.push(reference(job.as_ref())),
                (None, None) => {
                    let message = format!("Saw a job that the controller did not create or forgot: {name}");
                    self.record_warning("UnexpectedJob", message);
                }
                (Some(_), None) | (None, Some(_)) => {}
            }
        }

        self.remove_missing_jobs();
    }

    /// Removes the Jobs from `active` that were deleted before they finished.
    fn remove_missing_jobs(&mut self) {
        let mut remaining = Vec::new();
        for entry in self.status.active.take().unwrap_or_default() {
            if self.jobs.iter().any(|job| job.metadata.uid == entry.uid) {
                remaining.push(entry);
            } else {
                let message = format!("Active job went missing: {}", entry.name.unwrap_or_default());
                self.record_normal("MissingJob", message);
            }
        }
        self.status.active = omit_empty(remaining);
    }
}

/// Returns a Job's completion time, if it has succeeded.
fn success_time(job: &Job) -> Option<Timestamp> {
    if finished_condition(job)?.type_ != "Complete" {
        return None;
    }
    job.status.as_ref()?.completion_time.as_ref().map(|time| time.0)
}

/// Sets a time in the status, unless that would move it backwards.
fn advance(field: &mut Option<Time>, time: Timestamp) {
    if field.as_ref().is_none_or(|current| current.0 < time) {
        *field = Some(Time(time));
    }
}
