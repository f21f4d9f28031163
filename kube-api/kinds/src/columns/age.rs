//! Formats object ages as kubectl prints them.

use jiff::Timestamp;
use serde_json::Value;

/// Formats a duration in at most two units, like upstream's `HumanDuration`: `5s`, `3m20s`, `4h5m`, `2d3h`,
/// `400d`, `3y`. Minus one second is `0s`, and anything more negative is `<invalid>`.
pub fn human_duration(seconds: i64) -> String {
    match seconds {
        ..=-2 => return "<invalid>".to_owned(),
        -1 => return "0s".to_owned(),
        0..120 => return format!("{seconds}s"),
        _ => {}
    }
    let minutes = seconds / 60;
    let hours = seconds / 3600;
    let days = seconds / 86_400;
    let years = seconds / (86_400 * 365);
    let two = |first: i64, a: &str, second: i64, b: &str| {
        if second == 0 { format!("{first}{a}") } else { format!("{first}{a}{second}{b}") }
    };
    match () {
        () if minutes < 10 => two(minutes, "m", seconds % 60, "s"),
        () if minutes < 180 => format!("{minutes}m"),
        () if hours < 8 => two(hours, "h", minutes % 60, "m"),
        () if hours < 48 => format!("{hours}h"),
        () if hours < 24 * 8 => two(days, "d", hours % 24, "h"),
        () if hours < 24 * 365 * 2 => format!("{days}d"),
        () if hours < 24 * 365 * 8 => two(years, "y", days % 365, "d"),
        () => format!("{years}y"),
    }
}

/// Formats the age of an RFC 3339 timestamp, or returns `<unknown>` if there is none.
pub fn since(time: Option<&Value>, now: Timestamp) -> String {
    let time = time.and_then(Value::as_str).and_then(|t| t.parse::<Timestamp>().ok());
    time.map_or_else(|| "<unknown>".to_owned(), |t| human_duration(now.as_second() - t.as_second()))
}
