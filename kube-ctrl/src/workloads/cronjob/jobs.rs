//! Builds, creates and deletes the Jobs of a CronJob.

use crate::objects::metadata::annotation;
use crate::runner::{Action, Delete, SuccessFailureEvents, Target, controller_reference, reference};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use k8s_openapi::api::batch::v1::{CronJob, CronJobSpec, Job};
use kube::api::{ObjectMeta, PropagationPolicy};

/// The annotation that holds a Job's scheduled time.
const SCHEDULED_TIMESTAMP_ANNOTATION: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";

/// Builds the Job for a scheduled time.
pub(crate) fn build_job(
    owner: &CronJob,
    spec: &CronJobSpec,
    scheduled_at: Timestamp,
    zone: &TimeZone,
) -> Job {
    let template = spec.job_template.clone();
    let meta = template.metadata.unwrap_or_default();

    let mut annotations = meta.annotations.unwrap_or_default();
    annotations.insert(SCHEDULED_TIMESTAMP_ANNOTATION.into(), format_rfc3339(scheduled_at, zone));

    // The name is deterministic, so a second attempt to start the same run fails with `AlreadyExists`.
    let owner_name = owner.metadata.name.as_deref().unwrap_or_default();
    let minutes_since_epoch = scheduled_at.as_second() / 60;

    let metadata = ObjectMeta {
        name: Some(format!("{owner_name}-{minutes_since_epoch}")),
        namespace: owner.metadata.namespace.clone(),
        labels: meta.labels,
        annotations: Some(annotations),
        owner_references: Some(vec![controller_reference(owner)]),
        ..ObjectMeta::default()
    };
    Job { metadata, spec: template.spec, status: None }
}

/// Returns a Job's scheduled time, or `None` if its annotation is missing or invalid.
pub(super) fn scheduled_time(job: &Job) -> Option<Timestamp> {
    annotation(&job.metadata, SCHEDULED_TIMESTAMP_ANNOTATION)?.parse().ok()
}

/// Returns the action that creates a Job and records an Event on its CronJob.
pub(super) fn create_job(owner: &CronJob, job: Job) -> Action {
    let events = SuccessFailureEvents {
        about: reference(owner),
        done: Some(("SuccessfulCreate", "Created job ")),
        failed: ("FailedCreate", "Error creating job: ".into()),
    };
    Action::Create(job.into(), Some(Box::new(events)))
}

/// Returns the action that deletes a Job with its pods, unless the Job is being deleted already.
pub(super) fn delete_job(owner: &CronJob, job: &Job) -> Option<Action> {
    if job.metadata.deletion_timestamp.is_some() {
        return None;
    }

    let events = SuccessFailureEvents {
        about: reference(owner),
        done: Some(("SuccessfulDelete", "Deleted job ")),
        failed: ("FailedDelete", "Deleted job: ".into()),
    };
    // By default, the deletion of a Job orphans its pods.
    let propagation = Some(PropagationPolicy::Background);
    Some(Delete { announce: Some(events), propagation, ..Delete::of(Target::of(job)) }.into())
}

/// Formats a time in a time zone, with `Z` for a zero offset.
fn format_rfc3339(time: Timestamp, zone: &TimeZone) -> String {
    let local = time.to_zoned(zone.clone());
    let format = if local.offset().seconds() == 0 { "%Y-%m-%dT%H:%M:%SZ" } else { "%Y-%m-%dT%H:%M:%S%:z" };
    local.strftime(format).to_string()
}
