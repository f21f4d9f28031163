//! Durations in Go's syntax, such as `1h30m`, `-1.5s` or `0`.
//!
//! ```
//! use kube_api_values::duration;
//!
//! assert_eq!(duration::format(duration::parse("90.5s")?), "1m30.5s");
//! # Ok::<(), duration::DurationError>(())
//! ```

use std::time::Duration;

use jiff::SignedDuration;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

const SECOND: u128 = 1_000_000_000;
const MINUTE: u128 = 60 * SECOND;

/// An error from parsing a duration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DurationError {
    /// The text is not a duration, or exceeds Go's limit of 292 years.
    #[error("expected a duration such as 30s or 1h30m, or 0")]
    Invalid,
    /// The duration is negative, where that is not allowed.
    #[error("the duration must not be negative")]
    Negative,
}

/// Parses a duration as `time.ParseDuration` does. The result's nanoseconds fit into an `i64`.
///
/// # Errors
/// Returns [`DurationError::Invalid`] for any other text.
pub fn parse(text: &str) -> Result<SignedDuration, DurationError> {
    let (sign, unsigned) = match text.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, text.trim_prefix('+')),
    };
    // Zero is the only duration that needs no unit.
    if unsigned == "0" {
        return Ok(SignedDuration::ZERO);
    }

    let magnitude = sum_terms(unsigned).ok_or(DurationError::Invalid)?;
    let magnitude = i128::try_from(magnitude).map_err(|_| DurationError::Invalid)?;
    let nanos = i64::try_from(sign * magnitude).map_err(|_| DurationError::Invalid)?;
    Ok(SignedDuration::from_nanos(nanos))
}

/// Parses a duration in a stored record, or in a file that a cluster stores. Besides Go's syntax it accepts `PT5M` and
/// `5 minutes`, which these may hold. Flags use [`parse`].
///
/// # Errors
/// Returns [`DurationError::Invalid`] for any other text.
pub fn parse_stored(text: &str) -> Result<SignedDuration, DurationError> {
    parse(text).or_else(|error| text.parse().map_err(|_| error))
}

/// Parses a duration that must not be negative.
///
/// # Errors
/// Fails like [`parse`], or with [`DurationError::Negative`].
pub fn parse_unsigned(text: &str) -> Result<Duration, DurationError> {
    parse(text)?.try_into().map_err(|_| DurationError::Negative)
}

/// Formats a duration as `time.Duration.String` does: `1h0m0s`, `1m30s`, `500ms` or `0s`.
#[must_use]
pub fn format(duration: SignedDuration) -> String {
    let sign = if duration.is_negative() { "-" } else { "" };
    let nanos = duration.as_nanos().unsigned_abs();
    let minutes = nanos / MINUTE;
    let seconds = decimal(nanos % MINUTE, SECOND);
    match nanos {
        1..1_000 => format!("{sign}{nanos}ns"),
        1_000..1_000_000 => format!("{sign}{}µs", decimal(nanos, 1_000)),
        1_000_000..SECOND => format!("{sign}{}ms", decimal(nanos, 1_000_000)),
        _ if minutes == 0 => format!("{sign}{seconds}s"),
        _ if minutes < 60 => format!("{sign}{minutes}m{seconds}s"),
        _ => format!("{sign}{}h{}m{seconds}s", minutes / 60, minutes % 60),
    }
}

/// Deserializes a stored field with [`parse_stored`], for `#[serde(with = "duration")]`.
///
/// # Errors
/// Fails if the value is not a string, or not a duration.
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SignedDuration, D::Error> {
    let text = String::deserialize(deserializer)?;
    parse_stored(&text)
        .map_err(|error| serde::de::Error::custom(format!("invalid duration {text:?}: {error}")))
}

/// Serializes a configuration field with [`format()`], for `#[serde(with = "duration")]`.
///
/// # Errors
/// Returns the serializer's error.
pub fn serialize<S: Serializer>(duration: &SignedDuration, serializer: S) -> Result<S::Ok, S::Error> {
    format(*duration).serialize(serializer)
}

/// Adds up terms such as `1h` and `1.5s`, in nanoseconds.
fn sum_terms(text: &str) -> Option<u128> {
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    let mut total = 0_u128;
    let mut rest = text;
    loop {
        let (number, tail) = rest.split_at(rest.find(|c| !is_numeric(c))?);
        let (unit, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        total = total.checked_add(scale(number, unit_nanos(unit)?)?)?;
        rest = tail;
        if rest.is_empty() {
            return Some(total);
        }
    }
}

fn unit_nanos(unit: &str) -> Option<u128> {
    Some(match unit {
        "ns" => 1,
        // The micro sign, and the Greek letter mu.
        "us" | "\u{b5}s" | "\u{3bc}s" => 1_000,
        "ms" => 1_000_000,
        "s" => SECOND,
        "m" => MINUTE,
        "h" => 60 * MINUTE,
        _ => return None,
    })
}

/// Multiplies a decimal number by `unit`, and truncates the result.
fn scale(number: &str, unit: u128) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let whole: u128 = if whole.is_empty() { 0 } else { whole.parse().ok()? };

    // Starting from the last digit keeps the sum below `unit`, so a fraction may have any length.
    let mut scaled_fraction = 0;
    for digit in fraction.chars().rev() {
        let digit = u128::from(digit.to_digit(10)?);
        scaled_fraction = (scaled_fraction + digit * unit) / 10;
    }
    whole.checked_mul(unit)?.checked_add(scaled_fraction)
}

/// Formats `amount / unit` without trailing zeros. `unit` is a power of ten.
fn decimal(amount: u128, unit: u128) -> String {
    let digits = unit.ilog10() as usize;
    let text = format!("{}.{:0digits$}", amount / unit, amount % unit);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_parsing_matches_go() {
        for (text, nanos) in [
            ("0", 0),
            ("-0", 0),
            ("+0s", 0),
            ("1h30m", 5_400_000_000_000),
            ("30m1h", 5_400_000_000_000),
            ("-1.5s", -1_500_000_000),
            (".5ms", 500_000),
            ("1.s", 1_000_000_000),
            ("0.3333333333333333333333333333333333333333334h", 1_200_000_000_000),
            ("5000000000ns", 5_000_000_000),
            ("2us3µs4μs", 9_000),
            ("-9223372036854775808ns", i64::MIN),
        ] {
            assert_eq!(parse(text), Ok(SignedDuration::from_nanos(nanos)), "{text}");
        }
        for text in ["", "-", "5", "00", "5x", "m", ".s", "1.2.3s", "1d", "1h 1m", "PT5M", "99999999999h"] {
            assert_eq!(parse(text), Err(DurationError::Invalid), "{text}");
        }
    }

    #[test]
    fn only_stored_durations_accept_other_syntax_than_go() {
        for text in ["PT5M", "5 minutes"] {
            assert_eq!(parse_stored(text), Ok(SignedDuration::from_mins(5)), "{text}");
            assert_eq!(parse_unsigned(text), Err(DurationError::Invalid), "{text}");
        }
        assert_eq!(parse_unsigned("0"), Ok(Duration::ZERO));
        assert_eq!(parse_unsigned(".5m"), Ok(Duration::from_secs(30)));
        assert_eq!(parse_unsigned("-1s"), Err(DurationError::Negative));
        assert_eq!(parse_unsigned("5"), Err(DurationError::Invalid));
    }

    #[test]
    fn duration_formatting_matches_go() {
        for text in "0s 7ns 1.5µs 250ms 10s 15.02s 1m0s 1m15.5s 1h0m0s 100h10m0.001s -1s".split(' ') {
            assert_eq!(format(parse(text).unwrap()), text);
        }
    }
}
