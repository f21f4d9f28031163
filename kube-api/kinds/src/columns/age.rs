//! Formats object ages as kubectl prints them.

use jiff::Timestamp;
use serde_json::Value;

/// Formats a duration in at most two units, like upstream's `HumanDuration`: `5s`, `3m20s`, `4h5m`, `2d3h`,
/// `400d`, `3y`. Minus one second is `0s`, and anything more negative is `<invalid>`.
pub fn human_duration(seconds: i64) -> String {
    let minutes = seconds / 60;
    let hours = minutes / 60;
    let days = hours / 24;
    let years = days / 365;

    if seconds < -1 {
        "<invalid>".to_owned()
    } else if minutes < 2 {
        format!("{}s", seconds.max(0))
    } else if minutes < 10 {
        two_units(minutes, 'm', seconds % 60, 's')
    } else if hours < 3 {
        format!("{minutes}m")
    } else if hours < 8 {
        two_units(hours, 'h', minutes % 60, 'm')
    } else if days < 2 {
        format!("{hours}h")
    } else if days < 8 {
        two_units(days, 'd', hours % 24, 'h')
    } else if years < 2 {
        format!("{days}d")
    } else if years < 8 {
        two_units(years, 'y', days % 365, 'd')
    } else {
        format!("{years}y")
    }
}

fn two_units(major: i64, major_unit: char, minor: i64, minor_unit: char) -> String {
    if minor == 0 {
        format!("{major}{major_unit}")
    } else {
        format!("{major}{major_unit}{minor}{minor_unit}")
    }
}

/// Formats the age of an RFC 3339 timestamp, or returns `<unknown>` if there is none.
pub fn since(time: Option<&Value>, now: Timestamp) -> String {
    match time.and_then(Value::as_str).map(str::parse::<Timestamp>) {
        Some(Ok(time)) => human_duration(now.as_second() - time.as_second()),
        _ => "<unknown>".to_owned(),
    }
}
