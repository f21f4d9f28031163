//! Cron schedules: five fields or a macro such as `@daily`, evaluated in a time zone.

use jiff::civil::Weekday;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{SignedDuration, Timestamp, ToSpan, Zoned};
use std::sync::LazyLock;

static ZONES: LazyLock<TimeZoneDatabase> = LazyLock::new(TimeZoneDatabase::bundled);

/// How many years ahead to search for the next matching time.
const MAX_SEARCH_YEARS: i16 = 5;
const MONTHS: [&str; 12] =
    ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const WEEKDAYS: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];

/// A parsed cron schedule with its time zone.
#[derive(Clone, Debug)]
pub(super) struct CronSchedule {
    recurrence: CronOrInterval,
    zone: TimeZone,
}

#[derive(Clone, Debug)]
enum CronOrInterval {
    Every(SignedDuration),
    Cron(CronFields),
}

/// The five cron fields, each as a bitset of its matching values.
#[derive(Clone, Copy, Debug)]
struct CronFields {
    minutes: u64,
    hours: u64,
    days: u64,
    months: u64,
    weekdays: u64,
    /// Whether both day-of-month and day-of-week are restricted, in which case a match of either is enough.
    either_day: bool,
}

/// Looks up a time zone by name, defaulting to UTC if no name is given.
pub(super) fn time_zone(name: Option<&str>) -> Result<TimeZone, String> {
    let name = name.filter(|name| !name.is_empty()).unwrap_or("UTC");
    ZONES.get(name).map_err(|_| format!("unknown time zone {name}"))
}

impl CronSchedule {
    /// Parses a schedule in the given time zone. A `CRON_TZ=` or `TZ=` prefix overrides the zone.
    pub(super) fn parse(text: &str, zone: TimeZone) -> Result<Self, String> {
        let zoned = text.strip_prefix("CRON_TZ=").or_else(|| text.strip_prefix("TZ="));
        let (zone, text) = match zoned.and_then(|rest| rest.split_once(' ')) {
            Some((name, rest)) => (self::time_zone(Some(name))?, rest.trim()),
            None => (zone, text.trim()),
        };
        let fields = match text {
            "@yearly" | "@annually" => "0 0 1 1 *",
            "@monthly" => "0 0 1 * *",
            "@weekly" => "0 0 * * 0",
            "@daily" | "@midnight" => "0 0 * * *",
            "@hourly" => "0 * * * *",
            fields => fields,
        };
        let recurrence = match fields.strip_prefix("@every ") {
            Some(interval) => CronOrInterval::Every(
                parse_duration(interval).ok_or_else(|| format!("failed to parse duration {interval}"))?,
            ),
            None => CronOrInterval::Cron(CronFields::parse(fields)?),
        };
        Ok(Self { recurrence, zone })
    }

    /// Returns the first scheduled time after `after`, or `None` if there is none within `MAX_SEARCH_YEARS`.
    pub(super) fn next(&self, after: Timestamp) -> Option<Timestamp> {
        match &self.recurrence {
            CronOrInterval::Every(interval) => {
                Timestamp::from_second(after.as_second()).ok()?.checked_add(*interval).ok()
            }
            CronOrInterval::Cron(fields) => fields.next(after, &self.zone),
        }
    }
}

impl CronFields {
    fn parse(text: &str) -> Result<Self, String> {
        let parts: Vec<&str> = text.split_whitespace().collect();
        let [minutes, hours, days, months, weekdays] = parts.as_slice() else {
            return Err(format!("expected exactly 5 fields, found {}: [{}]", parts.len(), parts.join(" ")));
        };
        let is_wildcard =
            |field: &str| field.split(',').any(|range| matches!(range, "*" | "?" | "*/1" | "?/1"));
        Ok(Self {
            minutes: parse_field(minutes, 0, 59, &[])?,
            hours: parse_field(hours, 0, 23, &[])?,
            days: parse_field(days, 1, 31, &[])?,
            months: parse_field(months, 1, 12, &MONTHS)?,
            weekdays: parse_field(weekdays, 0, 6, &WEEKDAYS)?,
            either_day: !is_wildcard(days) && !is_wildcard(weekdays),
        })
    }

    fn matches_day(&self, at: &Zoned) -> bool {
        let day = has_bit(self.days, at.day());
        let weekday = has_bit(self.weekdays, Weekday::to_sunday_zero_offset(at.weekday()));
        if self.either_day { day || weekday } else { day && weekday }
    }

    /// Finds the next matching time by advancing the largest field that does not match. Times skipped by a
    /// daylight saving change never fire, and repeated times fire twice.
    fn next(&self, after: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
        let minute = after.as_second().div_euclid(60) + 1;
        let mut at = Timestamp::from_second(minute * 60).ok()?.to_zoned(zone.clone());
        let last_year = at.year().saturating_add(MAX_SEARCH_YEARS);
        while at.year() <= last_year {
            at = if !has_bit(self.months, at.month()) {
                at.date().last_of_month().tomorrow().ok()?.to_zoned(zone.clone()).ok()?
            } else if !self.matches_day(&at) {
                at.date().tomorrow().ok()?.to_zoned(zone.clone()).ok()?
            } else if !has_bit(self.hours, at.hour()) {
                at.checked_add((60 - i64::from(at.minute())).minutes()).ok()?
            } else if !has_bit(self.minutes, at.minute()) {
                at.checked_add(1.minute()).ok()?
            } else {
                return Some(at.timestamp());
            };
        }
        None
    }
}

fn has_bit(bits: u64, number: i8) -> bool {
    u32::try_from(number).is_ok_and(|number| bits.checked_shr(number).unwrap_or(0) & 1 == 1)
}

/// Parses a cron field, a comma-separated list of ranges with optional steps, into a bitset.
fn parse_field(text: &str, min: u32, max: u32, names: &[&str]) -> Result<u64, String> {
    let number = |text: &str| {
        let named = (min..).zip(names).find(|(_, name)| text.eq_ignore_ascii_case(name));
        let number = named.map(|(number, _)| number).or_else(|| text.parse().ok());
        number.filter(|number| (min..=max).contains(number)).ok_or_else(|| format!("no such value: {text}"))
    };
    let mut bits = 0;
    for range in text.split(',').filter(|range| !range.is_empty()) {
        let (bounds, step) =
            range.split_once('/').map_or((range, None), |(bounds, step)| (bounds, Some(step)));
        let (first, last) = match (bounds, bounds.split_once('-')) {
            ("*" | "?", _) => (min, max),
            (_, Some((first, last))) => (number(first)?, number(last)?),
            (one, None) => (number(one)?, if step.is_some() { max } else { number(one)? }),
        };
        let step = step.map_or(Ok(1), str::parse::<usize>).ok().filter(|step| *step > 0);
        let step = step.ok_or_else(|| format!("step of range should be a positive number: {range}"))?;
        bits |= (first..=last).step_by(step).fold(0, |bits, number| bits | 1_u64 << number);
    }
    Ok(bits)
}

/// Parses a Go duration such as `1h30m`, rounded down to whole seconds and at least one second.
fn parse_duration(text: &str) -> Option<SignedDuration> {
    let (mut rest, mut seconds) = (text, 0.0);
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let (number, units) = rest.split_at_checked(digits)?;
        let known =
            [("ns", 1e-9), ("us", 1e-6), ("µs", 1e-6), ("ms", 1e-3), ("h", 3600.0), ("m", 60.0), ("s", 1.0)];
        let (unit, factor) = known.into_iter().find(|(unit, _)| units.starts_with(unit))?;
        seconds += number.parse::<f64>().ok()? * factor;
        rest = units.get(unit.len()..)?;
    }
    let whole = SignedDuration::try_from_secs_f64(seconds.floor()).ok()?;
    (!text.is_empty()).then(|| whole.max(SignedDuration::from_secs(1)))
}
