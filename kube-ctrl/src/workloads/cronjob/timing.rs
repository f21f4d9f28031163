//! Computes a CronJob's most recent unmet schedule time, and when to requeue the CronJob.

use super::schedule::CronSchedule;
use jiff::{SignedDuration, Timestamp};

/// The number of missed start times above which a warning Event is recorded.
const MAX_MISSED_SCHEDULES: i64 = 100;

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
        let oldest =
            deadline.and_then(|seconds| self.now.checked_sub(SignedDuration::from_secs(seconds)).ok());
        self.latest_since(self.last_scheduled.max(oldest.unwrap_or(Timestamp::MIN)))
    }

    /// Returns the requeue time: the next scheduled time plus 100 ms, so that it has certainly passed by then.
    pub(super) fn requeue_time(&self) -> Option<Timestamp> {
        let last = self.latest_since(self.last_scheduled).map_or(self.last_scheduled, |due| due.at);
        self.schedule.next(last)?.checked_add(SignedDuration::from_millis(100)).ok()
    }

    fn latest_since(&self, since: Timestamp) -> Option<UnmetScheduleTime> {
        let first = self.schedule.next(since).filter(|first| *first <= self.now)?;
        let second = self.schedule.next(first).filter(|second| *second <= self.now);
        let Some(second) = second else {
            return Some(UnmetScheduleTime { at: first, too_many_missed: false });
        };
        let interval = second.duration_since(first).as_secs().max(1);
        let missed = self.now.duration_since(first).as_secs() / interval + 1;
        // Skip ahead to just before the current time instead of iterating over every missed run, since a
        // CronJob that fires every few seconds may have been suspended for years.
        let near = first.checked_add(SignedDuration::from_secs((missed - 2) * interval)).ok();
        let at = near.and_then(|near| self.last_after(near)).or_else(|| self.last_after(second));
        Some(UnmetScheduleTime { at: at.unwrap_or(second), too_many_missed: missed > MAX_MISSED_SCHEDULES })
    }

    fn last_after(&self, from: Timestamp) -> Option<Timestamp> {
        let has_passed = |at: &Timestamp| *at <= self.now;
        let first = self.schedule.next(from).filter(has_passed);
        std::iter::successors(first, |at| self.schedule.next(*at).filter(has_passed)).last()
    }
}
