//! Validates a `CronJob`, including its schedule (five cron fields or a descriptor such as `@daily`) and time zone.

use std::sync::LazyLock;

use jiff::tz::TimeZoneDatabase;
use kube_api_schema::field::FieldError;
use kube_api_values::cron;
use serde_json::Value;

use super::check::FieldConstraint::{Format, Invalid, NotNegative, OneOf, RequiredFormat, With};
use super::{ErrorList, FieldPath, FieldRule, formats, is_true, job};

pub(super) const CRON_JOB: &[FieldRule] = &[
    ("spec!.schedule", RequiredFormat(validate_schedule)),
    ("spec.startingDeadlineSeconds", NotNegative),
    ("spec", With(|errors, spec, _| validate_time_zone(errors, spec))),
    ("spec.concurrencyPolicy", OneOf(&["Allow", "Forbid", "Replace"])),
    ("spec.jobTemplate.spec", With(job::validate_job_spec)),
    ("spec.jobTemplate.spec.selector", Invalid("`selector` will be auto-generated")),
    ("spec.jobTemplate.spec", With(forbid_manual_selector)),
    ("spec.successfulJobsHistoryLimit|failedJobsHistoryLimit", NotNegative),
    // The CronJob's name must still be a valid Job name once the timestamp suffix is appended.
    (
        "metadata.name",
        Format(|name| formats::error_unless(name.len() <= 52, "must be no more than 52 characters")),
    ),
];

/// The time zones are bundled, because a container may have no zoneinfo files.
static ZONES: LazyLock<TimeZoneDatabase> = LazyLock::new(TimeZoneDatabase::bundled);

fn forbid_manual_selector(errors: &mut ErrorList, job: &Value, path: &FieldPath<'_>) {
    if is_true(job, "manualSelector") {
        errors.add(FieldError::not_supported(path.child("manualSelector"), true, &["nil", "false"]));
    }
}

fn validate_schedule(given: &str) -> Vec<String> {
    let mut messages = Vec::new();
    if let Err(error) = cron::parse(given) {
        messages.push(error.to_string());
    }
    if given.contains("TZ") {
        messages.push("cannot use TZ or CRON_TZ in schedule, use timeZone field instead".to_owned());
    }
    messages
}

fn validate_time_zone(errors: &mut ErrorList, spec: &Value) {
    let Some(zone) = spec.get("timeZone").and_then(Value::as_str) else { return };
    let detail = if zone.is_empty() {
        "timeZone must be nil or non-empty string".to_owned()
    } else if zone.eq_ignore_ascii_case("local") {
        "timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones".to_owned()
    } else if ZONES.get(zone).is_err() {
        format!("unknown time zone {zone}")
    } else {
        return;
    };
    errors.add(FieldError::invalid("spec.timeZone", zone, detail));
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn cron_time_zone_must_be_known_iana_name() {
        for (zone, invalid) in
            [("Europe/Berlin", false), ("Etc/UTC", false), ("Mars/Base", true), ("", true), ("local", true)]
        {
            let mut errors = ErrorList::default();
            validate_time_zone(&mut errors, &json!({"timeZone": zone}));
            assert_eq!(errors.0.len(), usize::from(invalid), "{zone}");
        }
    }
}
