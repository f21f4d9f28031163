//! When a job by the clock runs: five fields, or a word for them, in a time zone.

use std::sync::LazyLock;

use jiff::tz::TimeZoneDatabase;
use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::Check::{Format, Invalid, Named, NotNegative, OneOf, With};
use super::{Errors, Line, Path, formats, is_true, job};

pub(super) const CRON_JOB: &[Line] = &[
    ("spec!.schedule", Named(schedule)),
    ("spec.startingDeadlineSeconds", NotNegative),
    ("spec", With(|errors, spec, _| time_zone(errors, spec))),
    ("spec.concurrencyPolicy", OneOf(&["Allow", "Forbid", "Replace"])),
    ("spec.jobTemplate.spec", With(job::job_spec)),
    ("spec.jobTemplate.spec.selector", Invalid("`selector` will be auto-generated")),
    ("spec.jobTemplate.spec", With(not_manual)),
    ("spec.successfulJobsHistoryLimit|failedJobsHistoryLimit", NotNegative),
    // With a time behind it, it must still be the name of a job.
    (
        "metadata.name",
        Format(|name| formats::complaint(name.len() <= 52, "must be no more than 52 characters")),
    ),
];

fn not_manual(errors: &mut Errors, job: &Value, path: &Path<'_>) {
    if is_true(job, "manualSelector") {
        errors.add(FieldError::not_supported(path.to("manualSelector"), true, &["nil", "false"]));
    }
}

static ZONES: LazyLock<TimeZoneDatabase> = LazyLock::new(TimeZoneDatabase::bundled);

fn schedule(given: &str) -> Vec<String> {
    let why = "cannot use TZ or CRON_TZ in schedule, use timeZone field instead";
    parse(given).err().into_iter().chain(formats::complaint(!given.contains("TZ"), why)).collect()
}

fn time_zone(errors: &mut Errors, spec: &Value) {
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

/// A field of a schedule: its least and greatest number, and names for the numbers from the least on.
struct Field {
    least: u32,
    greatest: u32,
    names: &'static [&'static str],
}

const FIELDS: [Field; 5] = [
    Field { least: 0, greatest: 59, names: &[] },
    Field { least: 0, greatest: 23, names: &[] },
    Field { least: 1, greatest: 31, names: &[] },
    Field {
        least: 1,
        greatest: 12,
        names: &["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"],
    },
    Field { least: 0, greatest: 6, names: &["sun", "mon", "tue", "wed", "thu", "fri", "sat"] },
];

const WORDS: [&str; 7] = ["@yearly", "@annually", "@monthly", "@weekly", "@daily", "@midnight", "@hourly"];

/// What is wrong with a schedule, in the words of the library that upstream reads it with.
fn parse(schedule: &str) -> Result<(), String> {
    let rest = match schedule.strip_prefix("CRON_TZ=").or_else(|| schedule.strip_prefix("TZ=")) {
        Some(zoned) => zoned.split_once(' ').map_or("", |(_, rest)| rest.trim()),
        None => schedule,
    };
    if rest.starts_with('@') {
        let every = rest.strip_prefix("@every ").is_some_and(is_duration);
        return if every || WORDS.contains(&rest) {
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
    ranges.try_for_each(|(text, field)| range(text, field))
}

/// `1h30m`, in the units that Go knows.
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

/// `*`, `5`, `mon-fri` or any of them with a `/step`.
fn range(text: &str, field: &Field) -> Result<(), String> {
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
        (field.least, field.greatest)
    } else {
        let start = value(low, field)?;
        (start, high.map_or(Ok(start), |high| value(high, field))?)
    };
    let step = step.map_or(Ok(1), number)?;
    if text.contains('/') && high.is_none() {
        end = field.greatest;
    }
    let (least, greatest) = (field.least, field.greatest);
    if start < least {
        Err(format!("beginning of range ({start}) below minimum ({least}): {text}"))
    } else if end > greatest {
        Err(format!("end of range ({end}) above maximum ({greatest}): {text}"))
    } else if start > end {
        Err(format!("beginning of range ({start}) beyond end of range ({end}): {text}"))
    } else if step == 0 {
        Err(format!("step of range should be a positive number: {text}"))
    } else {
        Ok(())
    }
}

fn value(text: &str, field: &Field) -> Result<u32, String> {
    let named = (field.least..).zip(field.names).find(|(_, name)| text.eq_ignore_ascii_case(name));
    named.map_or_else(|| number(text), |(number, _)| Ok(number))
}

fn number(text: &str) -> Result<u32, String> {
    text.parse().map_err(|_| {
        format!("failed to parse int from {text}: strconv.Atoi: parsing {text:?}: invalid syntax")
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn schedules_are_read_as_upstream_reads_them() {
        for right in ["* * * * *", "*/5 0-6,22 1 jan-MAR mon", "5/10 ? * * 0", "@daily", "@every 1h30m"] {
            assert_eq!(parse(right), Ok(()), "{right}");
        }
        for (wrong, detail) in [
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
            assert_eq!(parse(wrong), Err(detail.to_owned()));
        }
    }

    #[test]
    fn time_zones_are_those_that_there_are() {
        for (zone, wrong) in
            [("Europe/Berlin", false), ("Etc/UTC", false), ("Mars/Base", true), ("", true), ("local", true)]
        {
            let mut errors = Errors::default();
            time_zone(&mut errors, &json!({"timeZone": zone}));
            assert_eq!(errors.0.len(), usize::from(wrong), "{zone}");
        }
    }
}
