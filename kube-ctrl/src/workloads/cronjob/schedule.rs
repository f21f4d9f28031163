//! Evaluates cron schedules in a time zone.

use jiff::civil::Weekday;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{SignedDuration, Timestamp, ToSpan, Zoned};
use kube_api_values::cron::{self, CronFields, Recurrence};
use std::sync::LazyLock;

static ZONES: LazyLock<TimeZoneDatabase> = LazyLock::new(TimeZoneDatabase::bundled);

/// How many years ahead to search for the next matching time.
const MAX_SEARCH_YEARS: i16 = 5;

/// A parsed cron schedule with its time zone.
#[derive(Clone, Debug)]
pub(super) struct CronSchedule {
    recurrence: Recurrence,
    zone: TimeZone,
}

/// Looks up a time zone by name, defaulting to UTC if no name is given.
pub(super) fn time_zone(name: Option<&str>) -> Result<TimeZone, String> {
    let name = name.filter(|name| !name.is_empty()).unwrap_or("UTC");
    ZONES.get(name).map_err(|_| format!("unknown time zone {name}"))
}

impl CronSchedule {
    /// Parses a schedule in the given time zone. A `CRON_TZ=` or `TZ=` prefix overrides the zone.
    pub(super) fn parse(text: &str, zone: TimeZone) -> Result<Self, String> {
        let schedule = cron::parse(text)?;
        let zone = schedule.time_zone.map_or(Ok(zone), |name| time_zone(Some(name)))?;
        Ok(Self { recurrence: schedule.recurrence, zone })
    }

    /// Returns the first scheduled time after `after`, or `None` if there is none within `MAX_SEARCH_YEARS`.
    pub(super) fn next(&self, after: Timestamp) -> Option<Timestamp> {
        match &self.recurrence {
            Recurrence::EverySeconds(seconds) => {
                let interval = SignedDuration::from_secs(*seconds);
                Timestamp::from_second(after.as_second()).ok()?.checked_add(interval).ok()
            }
            Recurrence::Cron(fields) => next_match(fields, after, &self.zone),
        }
    }
}

fn matches_day(fields: &CronFields, at: &Zoned) -> bool {
    let day = has_bit(fields.days, at.day());
    let weekday = has_bit(fields.weekdays, Weekday::to_sunday_zero_offset(at.weekday()));
    if fields.either_day { day || weekday } else { day && weekday }
}

/// Finds the next matching time by advancing the largest field that does not match. Times skipped by a
/// daylight saving change never fire, and repeated times fire twice.
fn next_match(fields: &CronFields, after: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
    let minute = after.as_second().div_euclid(60) + 1;
    let mut at = Timestamp::from_second(minute * 60).ok()?.to_zoned(zone.clone());
    let last_year = at.year().saturating_add(MAX_SEARCH_YEARS);
    while at.year() <= last_year {
        at = if !has_bit(fields.months, at.month()) {
            at.date().last_of_month().tomorrow().ok()?.to_zoned(zone.clone()).ok()?
        } else if !matches_day(fields, &at) {
            at.date().tomorrow().ok()?.to_zoned(zone.clone()).ok()?
        } else if !has_bit(fields.hours, at.hour()) {
            at.checked_add((60 - i64::from(at.minute())).minutes()).ok()?
        } else if !has_bit(fields.minutes, at.minute()) {
            at.checked_add(1.minute()).ok()?
        } else {
            return Some(at.timestamp());
        };
    }
    None
}

fn has_bit(bits: u64, number: i8) -> bool {
    u32::try_from(number).is_ok_and(|number| bits.checked_shr(number).unwrap_or(0) & 1 == 1)
}
