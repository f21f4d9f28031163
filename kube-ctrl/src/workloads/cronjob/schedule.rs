//! Evaluates cron schedules in a time zone.

use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{SignedDuration, Timestamp, ToSpan, Zoned};
use kube_api_values::cron::{self, CronFields, Recurrence};
use std::sync::LazyLock;

/// The bundled time zone database, so that a schedule means the same on every machine.
static ZONES: LazyLock<TimeZoneDatabase> = LazyLock::new(TimeZoneDatabase::bundled);

/// How many years ahead to search for the next matching time.
const MAX_SEARCH_YEARS: i16 = 5;

/// A parsed cron schedule with its time zone.
#[derive(Clone, Debug)]
pub(super) struct CronSchedule {
    recurrence: Recurrence,
    zone: TimeZone,
}

/// An error from parsing a schedule or its time zone.
#[derive(Debug, thiserror::Error)]
pub(super) enum ScheduleError {
    /// The schedule is malformed. The API server's validation rejects it with the same message.
    #[error(transparent)]
    Syntax(cron::CronError),
    /// The time zone is not in the database.
    #[error("unknown time zone {name}")]
    UnknownTimeZone { name: String, source: jiff::Error },
}

impl CronSchedule {
    /// Parses a schedule in the given time zone. A `CRON_TZ=` or `TZ=` prefix overrides the zone.
    pub(super) fn parse(text: &str, zone: TimeZone) -> Result<Self, ScheduleError> {
        let schedule = cron::parse(text).map_err(ScheduleError::Syntax)?;
        let zone = match schedule.time_zone {
            Some(name) => time_zone(Some(name))?,
            None => zone,
        };
        Ok(Self { recurrence: schedule.recurrence, zone })
    }

    /// Returns the first scheduled time after `after`, or `None` if there is none within `MAX_SEARCH_YEARS`.
    pub(super) fn next(&self, after: Timestamp) -> Option<Timestamp> {
        match &self.recurrence {
            Recurrence::EverySeconds(seconds) => {
                let whole_second = Timestamp::from_second(after.as_second()).ok()?;
                whole_second.checked_add(SignedDuration::from_secs(*seconds)).ok()
            }
            Recurrence::Cron(fields) => next_match(fields, after, &self.zone),
        }
    }
}

/// Looks up a time zone by name, defaulting to UTC if no name is given.
pub(super) fn time_zone(name: Option<&str>) -> Result<TimeZone, ScheduleError> {
    let name = name.filter(|name| !name.is_empty()).unwrap_or("UTC");
    ZONES.get(name).map_err(|source| ScheduleError::UnknownTimeZone { name: name.to_owned(), source })
}

/// Finds the next matching time by advancing the largest field that does not match. Times skipped by a
/// daylight saving change never fire, and repeated times fire twice.
///
/// The arithmetic fails only at the end of the supported range of dates, after which there is no next time either.
fn next_match(fields: &CronFields, after: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
    let next_minute = after.as_second().div_euclid(60) + 1;
    let mut time = Timestamp::from_second(next_minute * 60).ok()?.to_zoned(zone.clone());
    let last_year = time.year().saturating_add(MAX_SEARCH_YEARS);

    while time.year() <= last_year {
        let next = if !has_bit(fields.months, time.month()) {
            time.date().last_of_month().tomorrow().ok()?.to_zoned(zone.clone())
        } else if !matches_day(fields, &time) {
            time.date().tomorrow().ok()?.to_zoned(zone.clone())
        } else if !has_bit(fields.hours, time.hour()) {
            let minutes_to_next_hour = 60 - i64::from(time.minute());
            time.checked_add(minutes_to_next_hour.minutes())
        } else if !has_bit(fields.minutes, time.minute()) {
            time.checked_add(1.minute())
        } else {
            return Some(time.timestamp());
        };
        time = next.ok()?;
    }
    None
}

fn matches_day(fields: &CronFields, time: &Zoned) -> bool {
    let day = has_bit(fields.days, time.day());
    let weekday = has_bit(fields.weekdays, time.weekday().to_sunday_zero_offset());

    // In cron, if both the day of the month and the day of the week are restricted, either one may match.
    if fields.either_day { day || weekday } else { day && weekday }
}

/// Whether a cron field, stored as a bit set, contains a number.
fn has_bit(bits: u64, number: i8) -> bool {
    let Ok(position) = u32::try_from(number) else { return false };
    bits.checked_shr(position).is_some_and(|shifted| shifted & 1 == 1)
}
