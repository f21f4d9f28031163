//! CEL timestamps and durations.

use std::cmp::Ordering;
use std::sync::LazyLock;

use jiff::civil::{Date, DateTime, Time, date};
use jiff::tz::TimeZoneDatabase;
use jiff::{SignedDuration, Timestamp};

const NANOS_PER_SECOND: i128 = 1_000_000_000;
/// The valid range of Unix timestamps in seconds: the years 1 to 9999.
const VALID_SECONDS: std::ops::RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;
/// The time zone database is bundled into the binary, so that an expression's result depends only on its
/// input and not on the host.
static TIME_ZONES: LazyLock<TimeZoneDatabase> = LazyLock::new(TimeZoneDatabase::bundled);

/// The reason why an operation on timestamps or durations fails. The messages are upstream's.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TimeError {
    #[error("timestamp overflow")]
    TimestampOverflow,
    #[error("duration overflow")]
    DurationOverflow,
    #[error("unknown time zone {0}")]
    UnknownZone(String),
    #[error("strconv.Atoi: parsing {0:?}: invalid syntax")]
    InvalidOffset(String),
}

/// A timestamp with the UTC offset, in seconds, that it was written with.
///
/// [`Timestamp`] cannot be used instead, because its range ends some hours before the end of the year 9999.
#[derive(Debug, Clone, Copy)]
pub struct CelTimestamp {
    seconds: i64,
    nanos: i32,
    offset: i32,
}

impl CelTimestamp {
    /// Creates a timestamp from seconds since the Unix epoch.
    pub(crate) fn from_unix_seconds(seconds: i64) -> Result<Self, TimeError> {
        Self { seconds, nanos: 0, offset: 0 }.check_range()
    }

    /// Parses an RFC 3339 timestamp. Returns `None` if it is malformed, and an error if it is out of range.
    pub(crate) fn parse(text: &str) -> Option<Result<Self, TimeError>> {
        let (whole, rest) = text.split_at_checked("yyyy-mm-ddThh:mm:ss".len())?;
        let (nanos, zone) = match rest.strip_prefix(['.', ',']) {
            Some(fraction) => parse_fraction(fraction)?,
            None => (0, rest),
        };
        let local = parse_local_time(whole, nanos)?;
        let offset = parse_rfc3339_offset(zone)?;

        let total = local.duration_since(epoch()).as_nanos() - i128::from(offset) * NANOS_PER_SECOND;
        Some(Self::from_unix_nanos(total, offset))
    }

    fn from_unix_nanos(total: i128, offset: i32) -> Result<Self, TimeError> {
        let seconds =
            total.div_euclid(NANOS_PER_SECOND).try_into().map_err(|_| TimeError::TimestampOverflow)?;
        let nanos =
            total.rem_euclid(NANOS_PER_SECOND).try_into().map_err(|_| TimeError::TimestampOverflow)?;
        Self { seconds, nanos, offset }.check_range()
    }

    fn check_range(self) -> Result<Self, TimeError> {
        if VALID_SECONDS.contains(&self.seconds) { Ok(self) } else { Err(TimeError::TimestampOverflow) }
    }

    /// Whether this is the zero value of Go's `time.Time`, `0001-01-01T00:00:00Z`.
    pub(crate) fn is_zero(self) -> bool {
        self.seconds == *VALID_SECONDS.start() && self.nanos == 0
    }

    pub(crate) fn seconds(self) -> i64 {
        self.seconds
    }

    fn unix_nanos(self) -> i128 {
        i128::from(self.seconds) * NANOS_PER_SECOND + i128::from(self.nanos)
    }

    /// Adds a duration in nanoseconds.
    pub(crate) fn add_nanos(self, nanos: i128) -> Result<Self, TimeError> {
        Self::from_unix_nanos(self.unix_nanos() + nanos, self.offset)
    }

    /// Returns the duration since `other`, in nanoseconds.
    pub(crate) fn nanos_since(self, other: Self) -> Result<i64, TimeError> {
        i64::try_from(self.unix_nanos() - other.unix_nanos()).map_err(|_| TimeError::DurationOverflow)
    }

    /// Returns the civil date and time in a time zone: UTC by default, an IANA zone, or an offset such as `+01:00`.
    pub(crate) fn in_time_zone(self, zone: Option<&str>) -> Result<DateTime, TimeError> {
        let offset = match zone {
            None | Some("" | "UTC") => 0,
            Some(zone) => match zone.split_once(':') {
                Some((hours, minutes)) => parse_zone_offset(zone, hours, minutes)?,
                None => self.named_zone_offset(zone)?,
            },
        };
        self.at_offset(offset).ok_or(TimeError::TimestampOverflow)
    }

    /// Returns the UTC offset of an IANA time zone at this timestamp, in seconds.
    fn named_zone_offset(self, zone: &str) -> Result<i64, TimeError> {
        let time_zone = match TIME_ZONES.get(zone) {
            // jiff ignores the case of a name, and Go does not.
            Ok(time_zone) if time_zone.iana_name() == Some(zone) => time_zone,
            _ => return Err(TimeError::UnknownZone(zone.to_owned())),
        };
        let last = Timestamp::MAX.as_second();
        let at = Timestamp::from_second(self.seconds.min(last)).map_err(|_| TimeError::TimestampOverflow)?;
        Ok(i64::from(time_zone.to_offset(at).seconds()))
    }

    fn at_offset(self, offset: i64) -> Option<DateTime> {
        let span = SignedDuration::new(self.seconds.checked_add(offset)?, self.nanos);
        epoch().checked_add(span).ok()
    }
}

fn epoch() -> DateTime {
    date(1970, 1, 1).at(0, 0, 0, 0)
}

/// Parses `yyyy-mm-ddThh:mm:ss`. jiff's own parser accepts more forms than Go's.
fn parse_local_time(text: &str, nanos: i32) -> Option<DateTime> {
    let (year, rest) = parse_field(text, "yyyy".len(), '-')?;
    let (month, rest) = parse_field(rest, "mm".len(), '-')?;
    let (day, rest) = parse_field(rest, "dd".len(), 'T')?;
    let (hour, rest) = parse_field(rest, "hh".len(), ':')?;
    let (minute, rest) = parse_field(rest, "mm".len(), ':')?;
    let second = parse_digits(rest)?;

    let date = Date::new(year, month, day).ok()?;
    let time = Time::new(hour, minute, second, nanos).ok()?;
    Some(date.to_datetime(time))
}

/// Parses a number of exactly `width` digits, and returns it with the text after the `separator` that follows it.
fn parse_field<T: std::str::FromStr>(text: &str, width: usize, separator: char) -> Option<(T, &str)> {
    let (digits, rest) = text.split_at_checked(width)?;
    Some((parse_digits(digits)?, rest.strip_prefix(separator)?))
}

/// Parses the digits after a decimal point into nanoseconds, and returns the text after them too.
fn parse_fraction(text: &str) -> Option<(i32, &str)> {
    let (digits, rest) = text.split_at(text.find(|c: char| !c.is_ascii_digit())?);
    if digits.is_empty() {
        return None;
    }
    // Pad or truncate to the nine digits of nanoseconds.
    Some((format!("{digits:0<9.9}").parse().ok()?, rest))
}

/// Parses a number without a sign.
fn parse_digits<T: std::str::FromStr>(text: &str) -> Option<T> {
    if !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    text.parse().ok()
}

/// Parses `Z` or an offset such as `+01:00` into seconds.
fn parse_rfc3339_offset(zone: &str) -> Option<i32> {
    if zone == "Z" {
        return Some(0);
    }
    let (sign, rest) = zone.split_at_checked(1)?;
    let (hours, minutes) = rest.split_once(':')?;
    if hours.len() != 2 || minutes.len() != 2 {
        return None;
    }
    let hours: i32 = parse_digits(hours)?;
    let minutes: i32 = parse_digits(minutes)?;
    if hours > 24 || minutes > 59 {
        return None;
    }

    let seconds = (hours * 60 + minutes) * 60;
    match sign {
        "+" => Some(seconds),
        "-" => Some(-seconds),
        _ => None,
    }
}

/// Parses a time zone argument of the form `hours:minutes` into seconds. The sign applies to both parts.
fn parse_zone_offset(zone: &str, hours: &str, minutes: &str) -> Result<i64, TimeError> {
    let hours = parse_offset_field(hours)?;
    let minutes = parse_offset_field(minutes)?;
    let minutes = if zone.starts_with('-') { hours * 60 - minutes } else { hours * 60 + minutes };
    Ok(minutes * 60)
}

fn parse_offset_field(text: &str) -> Result<i64, TimeError> {
    text.parse::<i32>().map(i64::from).map_err(|_| TimeError::InvalidOffset(text.to_owned()))
}

impl Ord for CelTimestamp {
    fn cmp(&self, other: &Self) -> Ordering {
        self.unix_nanos().cmp(&other.unix_nanos())
    }
}

impl PartialOrd for CelTimestamp {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for CelTimestamp {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for CelTimestamp {}

impl std::fmt::Display for CelTimestamp {
    /// Formats the timestamp as RFC 3339, with its original UTC offset.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let local = self.at_offset(i64::from(self.offset)).ok_or(std::fmt::Error)?;
        let day = local.date();
        let time = local.time();
        write!(f, "{:04}-{:02}-{:02}T", day.year(), day.month(), day.day())?;
        write!(f, "{:02}:{:02}:{:02}", time.hour(), time.minute(), time.second())?;
        if self.nanos > 0 {
            write!(f, ".{}", format!("{:09}", self.nanos).trim_end_matches('0'))?;
        }
        let minutes = self.offset.abs() / 60;
        match self.offset {
            0 => write!(f, "Z"),
            east => write!(f, "{}{:02}:{:02}", if east < 0 { '-' } else { '+' }, minutes / 60, minutes % 60),
        }
    }
}

/// Parses a Go duration such as `1h30m` or `-1.5s` into nanoseconds.
pub(crate) fn parse_duration(text: &str) -> Option<i64> {
    kube_api_values::duration::parse(text).ok()?.as_nanos().try_into().ok()
}

/// Formats a duration in seconds, such as `61.5s`.
#[expect(clippy::cast_precision_loss, reason = "upstream writes the seconds as a floating-point number, too")]
pub(crate) fn format_duration(nanos: i64) -> String {
    let second = 1_000_000_000;
    format!("{}s", (nanos / second) as f64 + (nanos % second) as f64 / 1e9)
}
