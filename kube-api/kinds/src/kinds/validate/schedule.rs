//! Validates a `CronJob`, including its schedule (five cron fields or a descriptor such as `@daily`) and time zone.

use std::sync::LazyLock;

use jiff::tz::TimeZoneDatabase;
use kube_api_schema::field::FieldError;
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

fn forbid_manual_selector(errors: &mut ErrorList, job: &Value, path: &FieldPath<'_>) {
    if is_true(job, "manualSelector") {
        errors.add(FieldError::not_supported(path.child("manualSelector"), true, &["nil", "false"]));
    }
}

static ZONES: LazyLock<TimeZoneDatabase> = LazyLock::new(TimeZoneDatabase::bundled);

fn validate_schedule(given: &str) -> Vec<String> {
    let detail = "cannot use TZ or CRON_TZ in schedule, use timeZone field instead";
    parse(given).err().into_iter().chain(formats::error_unless(!given.contains("TZ"), detail)).collect()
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

/// A cron field: its minimum, its maximum, and names for its values starting at the minimum.
struct CronField {
    min: u32,
    max: u32,
    names: &'static [&'static str],
}

const FIELDS: [CronField; 5] = [
    CronField { min: 0, max: 59, names: &[] },
    CronField { min: 0, max: 23, names: &[] },
    CronField { min: 1, max: 31, names: &[] },
    CronField {
        min: 1,
        max: 12,
        names: &["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"],
    },
    CronField { min: 0, max: 6, names: &["sun", "mon", "tue", "wed", "thu", "fri", "sat"] },
];

const DESCRIPTORS: [&str; 7] =
    ["@yearly", "@annually", "@monthly", "@weekly", "@daily", "@midnight", "@hourly"];

/// Validates a cron schedule. The error messages match those of the cron library that upstream uses.
fn parse(schedule: &str) -> Result<(), String> {
    let rest = match schedule.strip_prefix("CRON_TZ=").or_else(|| schedule.strip_prefix("TZ=")) {
        Some(zoned) => zoned.split_once(' ').map_or("", |(_, rest)| rest.trim()),
        None => schedule,
    };
    if rest.starts_with('@') {
        let every = rest.strip_prefix("@every ").is_some_and(is_duration);
        return if every || DESCRIPTORS.contains(&rest) {
            Ok(())
        } else {
            Err(format!("unrecognized descriptor: {rest}"))
        };
    }
    let fields: Vec<&str> = rest.split_whitespace().collect();
    if fields.len() != FIELDS.len() {
        let (want, found) = (FIELDS.len(), fields.len());
        return Err(format!("expected exactly {want} fields, found {found}: [{}]", fields.join(" ")));
    }
    let mut ranges = fields.iter().zip(&FIELDS).flat_map(|(text, field)| {
        text.split(',').filter(|range| !range.is_empty()).map(move |range| (range, field))
    });
    ranges.try_for_each(|(text, field)| validate_range(text, field))
}

/// Returns whether `text` is a Go duration, such as `1h30m`.
fn is_duration(text: &str) -> bool {
    let mut rest = text;
    while let Some(digits) = rest.find(|c: char| !c.is_ascii_digit() && c != '.').filter(|at| *at > 0) {
        let units = rest.get(digits..).unwrap_or_default();
        let unit = ["ns", "us", "µs", "ms", "h", "m", "s"].into_iter().find(|unit| units.starts_with(unit));
        let Some(unit) = unit else { return false };
        rest = units.get(unit.len()..).unwrap_or_default();
    }
    rest.is_empty() && !text.is_empty()
}

/// Validates one range of a cron field: `*`, `5` or `mon-fri`, each with an optional `/step`.
fn validate_range(text: &str, field: &CronField) -> Result<(), String> {
    let mut parts = text.split('/');
    let (bounds, step) = (parts.next().unwrap_or_default(), parts.next());
    if parts.next().is_some() {
        return Err(format!("too many slashes: {text}"));
    }
    let (low, high) = bounds.split_once('-').map_or((bounds, None), |(low, high)| (low, Some(high)));
    if high.is_some_and(|high| high.contains('-')) {
        return Err(format!("too many hyphens: {text}"));
    }
    let (start, mut end) = if matches!(low, "*" | "?") {
        (field.min, field.max)
    } else {
        let start = parse_value(low, field)?;
        (start, high.map_or(Ok(start), |high| parse_value(high, field))?)
    };
    let step = step.map_or(Ok(1), parse_number)?;
    if text.contains('/') && high.is_none() {
        end = field.max;
    }
    let (min, max) = (field.min, field.max);
    if start < min {
        Err(format!("beginning of range ({start}) below minimum ({min}): {text}"))
    } else if end > max {
        Err(format!("end of range ({end}) above maximum ({max}): {text}"))
    } else if start > end {
        Err(format!("beginning of range ({start}) beyond end of range ({end}): {text}"))
    } else if step == 0 {
        Err(format!("step of range should be a positive number: {text}"))
    } else {
        Ok(())
    }
}

fn parse_value(text: &str, field: &CronField) -> Result<u32, String> {
    let named = (field.min..).zip(field.names).find(|(_, name)| text.eq_ignore_ascii_case(name));
    named.map_or_else(|| parse_number(text), |(number, _)| Ok(number))
}

fn parse_number(text: &str) -> Result<u32, String> {
    text.parse().map_err(|_| {
        format!("failed to parse int from {text}: strconv.Atoi: parsing {text:?}: invalid syntax")
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn cron_schedule_errors_match_upstream() {
        for valid in ["* * * * *", "*/5 0-6,22 1 jan-MAR mon", "5/10 ? * * 0", "@daily", "@every 1h30m"] {
            assert_eq!(parse(valid), Ok(()), "{valid}");
        }
        for (invalid, detail) in [
            ("* * *", "expected exactly 5 fields, found 3: [* * *]"),
            ("60 * * * *", "end of range (60) above maximum (59): 60"),
            ("* * 0 * *", "beginning of range (0) below minimum (1): 0"),
            ("5-1 * * * *", "beginning of range (5) beyond end of range (1): 5-1"),
            ("*/0 * * * *", "step of range should be a positive number: */0"),
            ("1/2/3 * * * *", "too many slashes: 1/2/3"),
            ("1-2-3 * * * *", "too many hyphens: 1-2-3"),
            ("x * * * *", "failed to parse int from x: strconv.Atoi: parsing \"x\": invalid syntax"),
            ("@never", "unrecognized descriptor: @never"),
            ("@every x", "unrecognized descriptor: @every x"),
        ] {
            assert_eq!(parse(invalid), Err(detail.to_owned()));
        }
    }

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
