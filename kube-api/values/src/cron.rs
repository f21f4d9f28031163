//! Parses a CronJob's schedule: five cron fields, or a descriptor such as `@daily` or `@every 1h`.
//!
//! The API server and the CronJob controller share this parser, so every accepted schedule can be run.

/// A parsed schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Schedule<'a> {
    /// The time zone named by a `CRON_TZ=` or `TZ=` prefix. The name is not validated.
    pub time_zone: Option<&'a str>,
    /// The times at which the schedule fires.
    pub recurrence: Recurrence,
}

/// The times at which a schedule fires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Recurrence {
    /// A fixed interval, rounded down to whole seconds and at least one second.
    EverySeconds(i64),
    /// Every minute that matches the fields.
    Cron(CronFields),
}

/// The five cron fields, each as a bitset in which bit `n` is set if the value `n` matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct CronFields {
    /// Minutes, 0 to 59.
    pub minutes: u64,
    /// Hours, 0 to 23.
    pub hours: u64,
    /// Days of the month, 1 to 31.
    pub days: u64,
    /// Months, 1 to 12.
    pub months: u64,
    /// Days of the week, 0 (Sunday) to 6.
    pub weekdays: u64,
    /// Whether both day-of-month and day-of-week are restricted, in which case a match of either is enough.
    pub either_day: bool,
}

/// The bit that marks a field as unrestricted. It is above every field's maximum.
const WILDCARD: u64 = 1 << 63;

/// A cron field: its minimum, its maximum, and names for its values starting at the minimum.
struct CronField {
    min: u32,
    max: u32,
    names: &'static [&'static str],
}

const MINUTES: CronField = CronField { min: 0, max: 59, names: &[] };
const HOURS: CronField = CronField { min: 0, max: 23, names: &[] };
const DAYS: CronField = CronField { min: 1, max: 31, names: &[] };
const MONTHS: CronField = CronField {
    min: 1,
    max: 12,
    names: &["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"],
};
const WEEKDAYS: CronField =
    CronField { min: 0, max: 6, names: &["sun", "mon", "tue", "wed", "thu", "fri", "sat"] };

/// A malformed schedule. The API server reports the message, which is worded like that of upstream's cron library.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum CronError {
    #[error("failed to parse duration @every {0}: time: invalid duration {0:?}")]
    InvalidInterval(String),
    #[error("unrecognized descriptor: {0}")]
    UnknownDescriptor(String),
    #[error("expected exactly 5 fields, found {count}: [{fields}]")]
    FieldCount { count: usize, fields: String },
    #[error("too many slashes: {0}")]
    TooManySlashes(String),
    #[error("too many hyphens: {0}")]
    TooManyHyphens(String),
    #[error("failed to parse int from {0}: strconv.Atoi: parsing {0:?}: invalid syntax")]
    InvalidNumber(String),
    #[error("beginning of range ({start}) below minimum ({min}): {range}")]
    BelowMinimum { start: u32, min: u32, range: String },
    #[error("end of range ({end}) above maximum ({max}): {range}")]
    AboveMaximum { end: u32, max: u32, range: String },
    #[error("beginning of range ({start}) beyond end of range ({end}): {range}")]
    ReversedRange { start: u32, end: u32, range: String },
    #[error("step of range should be a positive number: {0}")]
    ZeroStep(String),
}

/// Parses a schedule.
///
/// # Errors
/// Returns the first error in the schedule.
pub fn parse(text: &str) -> Result<Schedule<'_>, CronError> {
    let Some(zoned) = text.strip_prefix("CRON_TZ=").or_else(|| text.strip_prefix("TZ=")) else {
        return Ok(Schedule { time_zone: None, recurrence: parse_recurrence(text)? });
    };
    let (zone, rest) = zoned.split_once(' ').unwrap_or((zoned, ""));
    Ok(Schedule { time_zone: Some(zone), recurrence: parse_recurrence(rest.trim())? })
}

fn parse_recurrence(text: &str) -> Result<Recurrence, CronError> {
    if let Some(interval) = text.strip_prefix("@every ") {
        let Ok(duration) = crate::duration::parse(interval) else {
            return Err(CronError::InvalidInterval(interval.to_owned()));
        };
        return Ok(Recurrence::EverySeconds(duration.as_secs().max(1)));
    }

    let fields = match text {
        "@yearly" | "@annually" => "0 0 1 1 *",
        "@monthly" => "0 0 1 * *",
        "@weekly" => "0 0 * * 0",
        "@daily" | "@midnight" => "0 0 * * *",
        "@hourly" => "0 * * * *",
        _ if text.starts_with('@') => return Err(CronError::UnknownDescriptor(text.to_owned())),
        _ => text,
    };
    parse_fields(fields).map(Recurrence::Cron)
}

fn parse_fields(text: &str) -> Result<CronFields, CronError> {
    let parts: Vec<&str> = text.split_whitespace().collect();
    let [minutes, hours, days, months, weekdays] = parts[..] else {
        return Err(CronError::FieldCount { count: parts.len(), fields: parts.join(" ") });
    };

    let minutes = parse_field(minutes, &MINUTES)?;
    let hours = parse_field(hours, &HOURS)?;
    let days = parse_field(days, &DAYS)?;
    let months = parse_field(months, &MONTHS)?;
    let weekdays = parse_field(weekdays, &WEEKDAYS)?;

    Ok(CronFields {
        minutes: minutes & !WILDCARD,
        hours: hours & !WILDCARD,
        days: days & !WILDCARD,
        months: months & !WILDCARD,
        weekdays: weekdays & !WILDCARD,
        either_day: (days | weekdays) & WILDCARD == 0,
    })
}

/// Parses the comma-separated ranges of one field into a bitset.
fn parse_field(text: &str, field: &CronField) -> Result<u64, CronError> {
    let mut bits = 0;
    for range in text.split(',').filter(|range| !range.is_empty()) {
        bits |= parse_range(range, field)?;
    }
    Ok(bits)
}

/// Parses one range of a cron field into a bitset: `*`, `5` or `mon-fri`, each with an optional `/step`.
fn parse_range(text: &str, field: &CronField) -> Result<u64, CronError> {
    let (bounds, step) = split_optional(text, '/');
    if step.is_some_and(|step| step.contains('/')) {
        return Err(CronError::TooManySlashes(text.to_owned()));
    }
    let (low, high) = split_optional(bounds, '-');
    if high.is_some_and(|high| high.contains('-')) {
        return Err(CronError::TooManyHyphens(text.to_owned()));
    }

    let is_wildcard = matches!(low, "*" | "?");
    let start = if is_wildcard { field.min } else { parse_value(low, field)? };
    let end = match high {
        _ if is_wildcard => field.max,
        Some(high) => parse_value(high, field)?,
        // `5/10` stands for `5-MAX/10`.
        None if step.is_some() => field.max,
        None => start,
    };
    let step = match step {
        Some(step) => parse_number(step)?,
        None => 1,
    };

    if start < field.min {
        return Err(CronError::BelowMinimum { start, min: field.min, range: text.to_owned() });
    }
    if end > field.max {
        return Err(CronError::AboveMaximum { end, max: field.max, range: text.to_owned() });
    }
    if start > end {
        return Err(CronError::ReversedRange { start, end, range: text.to_owned() });
    }
    if step == 0 {
        return Err(CronError::ZeroStep(text.to_owned()));
    }

    let mut bits = if is_wildcard && step == 1 { WILDCARD } else { 0 };
    for value in (start..=end).step_by(step as usize) {
        bits |= 1 << value;
    }
    Ok(bits)
}

/// Splits at the first `separator`, if there is one.
fn split_optional(text: &str, separator: char) -> (&str, Option<&str>) {
    match text.split_once(separator) {
        Some((before, after)) => (before, Some(after)),
        None => (text, None),
    }
}

/// Parses a number, or the name of a month or weekday.
fn parse_value(text: &str, field: &CronField) -> Result<u32, CronError> {
    for (number, name) in (field.min..).zip(field.names) {
        if text.eq_ignore_ascii_case(name) {
            return Ok(number);
        }
    }
    parse_number(text)
}

fn parse_number(text: &str) -> Result<u32, CronError> {
    text.parse().map_err(|_| CronError::InvalidNumber(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cron_schedule_errors_match_upstream() {
        for valid in ["* * * * *", "*/5 0-6,22 1 jan-MAR mon", "5/10 ? * * 0", "*-5 * * * *", "@daily"] {
            assert_eq!(parse(valid).err(), None, "{valid}");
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
            ("@every x", "failed to parse duration @every x: time: invalid duration \"x\""),
            ("@every 1.2.3s", "failed to parse duration @every 1.2.3s: time: invalid duration \"1.2.3s\""),
            ("@daily ", "unrecognized descriptor: @daily "),
        ] {
            assert_eq!(parse(invalid).unwrap_err().to_string(), detail);
        }
    }

    #[test]
    fn cron_interval_is_whole_seconds_and_at_least_one() {
        for (text, seconds) in
            [("@every 1h30m", 5400), ("@every 2.9s", 2), ("@every 0", 1), ("@every -1m", 1)]
        {
            assert_eq!(parse(text).unwrap().recurrence, Recurrence::EverySeconds(seconds), "{text}");
        }
    }

    #[test]
    fn cron_time_zone_prefix_is_split_off() {
        let expected = Schedule { time_zone: Some("Etc/UTC"), ..parse("0 0 * * *").unwrap() };
        assert_eq!(parse("CRON_TZ=Etc/UTC @daily"), Ok(expected));
    }
}
