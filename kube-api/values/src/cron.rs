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

/// Parses a schedule.
///
/// # Errors
/// Returns the message that the API server reports, worded like that of the cron library that upstream uses.
pub fn parse(text: &str) -> Result<Schedule<'_>, String> {
    let (time_zone, rest) = match text.strip_prefix("CRON_TZ=").or_else(|| text.strip_prefix("TZ=")) {
        Some(zoned) => zoned.split_once(' ').map_or((None, ""), |(zone, rest)| (Some(zone), rest.trim())),
        None => (None, text),
    };
    Ok(Schedule { time_zone, recurrence: parse_recurrence(rest)? })
}

fn parse_recurrence(text: &str) -> Result<Recurrence, String> {
    if let Some(interval) = text.strip_prefix("@every ") {
        let invalid = |_| format!("failed to parse duration {text}: time: invalid duration {interval:?}");
        let interval = crate::duration::parse(interval).map_err(invalid)?;
        return Ok(Recurrence::EverySeconds(interval.as_secs().max(1)));
    }
    let fields = match text {
        "@yearly" | "@annually" => "0 0 1 1 *",
        "@monthly" => "0 0 1 * *",
        "@weekly" => "0 0 * * 0",
        "@daily" | "@midnight" => "0 0 * * *",
        "@hourly" => "0 * * * *",
        _ if text.starts_with('@') => return Err(format!("unrecognized descriptor: {text}")),
        _ => text,
    };
    parse_fields(fields).map(Recurrence::Cron)
}

fn parse_fields(text: &str) -> Result<CronFields, String> {
    let parts: Vec<&str> = text.split_whitespace().collect();
    if parts.len() != FIELDS.len() {
        return Err(format!("expected exactly 5 fields, found {}: [{}]", parts.len(), parts.join(" ")));
    }
    let mut bitsets = [0_u64; 5];
    for ((bits, part), field) in bitsets.iter_mut().zip(parts).zip(&FIELDS) {
        for range in part.split(',').filter(|range| !range.is_empty()) {
            *bits |= parse_range(range, field)?;
        }
    }
    let [_, _, days, _, weekdays] = bitsets;
    let either_day = (days | weekdays) & WILDCARD == 0;
    let [minutes, hours, days, months, weekdays] = bitsets.map(|bits| bits & !WILDCARD);
    Ok(CronFields { minutes, hours, days, months, weekdays, either_day })
}

/// Parses one range of a cron field into a bitset: `*`, `5` or `mon-fri`, each with an optional `/step`.
fn parse_range(text: &str, field: &CronField) -> Result<u64, String> {
    let mut parts = text.split('/');
    let bounds = parts.next().unwrap_or_default();
    let step = parts.next();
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
    let min = field.min;
    let max = field.max;
    if start < min {
        Err(format!("beginning of range ({start}) below minimum ({min}): {text}"))
    } else if end > max {
        Err(format!("end of range ({end}) above maximum ({max}): {text}"))
    } else if start > end {
        Err(format!("beginning of range ({start}) beyond end of range ({end}): {text}"))
    } else if step == 0 {
        Err(format!("step of range should be a positive number: {text}"))
    } else {
        let wildcard = if matches!(low, "*" | "?") && step == 1 { WILDCARD } else { 0 };
        Ok((start..=end).step_by(step as usize).fold(wildcard, |bits, value| bits | (1 << value)))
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
            assert_eq!(parse(invalid), Err(detail.to_owned()));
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
