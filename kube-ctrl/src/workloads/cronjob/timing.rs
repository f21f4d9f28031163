//! Computes a CronJob's most recent unmet schedule time, and when to requeue the CronJob.

use super::schedule::CronSchedule;
use jiff::{SignedDuration, Timestamp};

/// The number of missed start times above which a warning Event is recorded.
const MAX_MISSED_SCHEDULES: i64 = 100;
/// The delay of a requeue beyond the scheduled time, so that the time has certainly passed by then.
const REQUEUE_MARGIN: SignedDuration = SignedDuration::from_millis(100);

/// The most recent scheduled time that has passed without a Job being started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct UnmetScheduleTime {
    pub(super) at: Timestamp,
    /// Whether more than `MAX_MISSED_SCHEDULES` start times were missed.
    pub(super) too_many_missed: bool,
}

/// The inputs for computing a CronJob's schedule times.
#[derive(Debug)]
pub(super) struct ScheduleTimeCalculator<'a> {
    pub(super) schedule: &'a CronSchedule,
    /// The last schedule time, or the creation time if the CronJob has never run.
    pub(super) last_scheduled: Timestamp,
    pub(super) now: Timestamp,
}

impl ScheduleTimeCalculator<'_> {
    /// Returns the scheduled time for which a Job is due now, ignoring times older than the starting deadline.
    pub(super) fn due(&self, deadline: Option<i64>) -> Option<UnmetScheduleTime> {
        // A deadline that reaches back beyond the range of timestamps excludes nothing.
        let mut since = self.last_scheduled;
        if let Some(seconds) = deadline
            && let Ok(oldest) = self.now.checked_sub(SignedDuration::from_secs(seconds))
        {
            since = since.max(oldest);
        }
        self.latest_since(since)
    }

    /// Returns the time at which to reconcile again: just after the next scheduled time.
    pub(super) fn requeue_time(&self) -> Option<Timestamp> {
        let last = self.latest_since(self.last_scheduled).map_or(self.last_scheduled, |due| due.at);
        self.schedule.next(last)?.checked_add(REQUEUE_MARGIN).ok()
    }

    /// Returns the most recent scheduled time after `since` that has passed.
    fn latest_since(&self, since: Timestamp) -> Option<UnmetScheduleTime> {
        let first = self.next_passed(since)?;
        let Some(second) = self.next_passed(first) else {
            return Some(UnmetScheduleTime { at: first, too_many_missed: false });
        };

        // The number of missed runs is an estimate, since a cron schedule's intervals may vary.
        let interval = second.duration_since(first).as_secs().max(1);
        let missed = self.now.duration_since(first).as_secs() / interval + 1;
        let too_many_missed = missed > MAX_MISSED_SCHEDULES;

        // Skip ahead to just before the current time instead of iterating over every missed run, since a
        // CronJob that fires every few seconds may have been suspended for years.
        if let Ok(recently) = first.checked_add(SignedDuration::from_secs((missed - 2) * interval))
            && let Some(at) = self.last_passed(recently)
        {
            return Some(UnmetScheduleTime { at, too_many_missed });
        }

        // The skip went past the last run, as it does on a Sunday for a schedule of working days.
        Some(UnmetScheduleTime { at: self.last_passed(second).unwrap_or(second), too_many_missed })
    }

    /// Returns the first scheduled time after `after`, if it has passed.
    fn next_passed(&self, after: Timestamp) -> Option<Timestamp> {
        self.schedule.next(after).filter(|time| *time <= self.now)
    }

    /// Returns the last scheduled time after `after` that has passed, by visiting each of them.
    fn last_passed(&self, after: Timestamp) -> Option<Timestamp> {
        let mut last = self.next_passed(after)?;
        while let Some(next) = self.next_passed(last) {
            last = next;
        }
        Some(last)
    }
}
