//! Wall-clock time: the system clock in production, and simulated while tokio's time is paused.

mod step;

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use tokio::time::Instant;

use crate::next_poll;
use crate::paused::is_time_paused;
use step::ClockReading;

/// How often a timer polls for steps (jumps) of the system clock, and the smallest step that it reacts to.
const STEP_POLL_INTERVAL: Duration = Duration::from_secs(2);
const MIN_STEP: SignedDuration = SignedDuration::from_millis(500);

/// A wall clock that advances with tokio's clock, so that a test that pauses time controls it too. Cheap to copy.
///
/// [`Clock::system`] can be stepped forwards and backwards. Measure durations with [`Clock::steady`] or tokio's
/// `Instant`, and wait for a wall-clock time with [`Clock::sleep_until`].
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    wall: Timestamp,
    started_at: Instant,
    step_source: ClockStepSource,
}

/// The source of a clock's steps (jumps in wall-clock time): none, the system clock, or a test.
#[derive(Clone, Copy, Debug)]
enum ClockStepSource {
    Never,
    System(ClockReading),
    Simulated(fn() -> SignedDuration),
}

impl Clock {
    /// A clock that starts at `wall` and is never stepped.
    pub fn starting_at(wall: Timestamp) -> Self {
        Self { wall, started_at: Instant::now(), step_source: ClockStepSource::Never }
    }

    /// A clock that starts at `wall`; an alias of [`Clock::starting_at`].
    pub fn anchored(wall: Timestamp) -> Self {
        Self::starting_at(wall)
    }

    /// The system clock, including its steps. While tokio's time is paused, it follows only tokio's clock.
    pub fn system() -> Self {
        let reading = ClockReading::now();
        Self { step_source: ClockStepSource::System(reading), ..Self::starting_at(reading.wall) }
    }

    /// A clock that a test can step: `step` returns the total offset.
    #[must_use]
    pub fn with_steps(self, step: fn() -> SignedDuration) -> Self {
        Self { step_source: ClockStepSource::Simulated(step), ..self }
    }

    /// Whether tokio's clock is paused on this thread.
    pub fn is_paused() -> bool {
        is_time_paused()
    }

    /// Returns the current wall-clock time.
    pub fn now(&self) -> Timestamp {
        self.at(Instant::now())
    }

    /// Returns the current time in RFC 3339 with whole seconds, as in API objects: `2026-01-02T03:04:05Z`.
    pub fn rfc3339(&self) -> String {
        self.rfc3339_after(Duration::ZERO)
    }

    /// Returns the time `later` from now, in RFC 3339 with whole seconds, as in API objects.
    pub fn rfc3339_after(&self, later: Duration) -> String {
        let seconds = self.now().as_second().saturating_add_unsigned(later.as_secs());
        Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX).to_string()
    }

    /// Monotonic time: what the clock would show had it never been stepped. [`Clock::now`] is this plus
    /// [`Clock::step`].
    #[doc(alias = "monotonic")]
    pub fn steady(&self) -> Timestamp {
        self.steady_at(Instant::now())
    }

    /// The sum of all steps (jumps in wall-clock time) since the clock was created.
    pub fn step(&self) -> SignedDuration {
        match self.step_source {
            ClockStepSource::Never => SignedDuration::ZERO,
            ClockStepSource::System(first) => ClockReading::now().step_since(first),
            ClockStepSource::Simulated(step) => step(),
        }
    }

    /// Converts a [`Clock::steady`] time to wall-clock time, using the current offset.
    pub fn wall(&self, steady: Timestamp) -> Timestamp {
        steady.saturating_add(self.step()).unwrap_or(steady)
    }

    /// Converts an instant of tokio's clock to wall-clock time.
    pub fn at(&self, instant: Instant) -> Timestamp {
        self.wall(self.steady_at(instant))
    }

    fn steady_at(&self, instant: Instant) -> Timestamp {
        let elapsed = SignedDuration::try_from(instant - self.started_at).unwrap_or(SignedDuration::MAX);
        self.wall.checked_add(elapsed).unwrap_or(Timestamp::MAX)
    }

    /// Converts `at` to tokio's clock, assuming no further step. A time before the clock's start maps to its start.
    pub fn instant(&self, at: Timestamp) -> Instant {
        let after = at.duration_since(self.wall).saturating_sub(self.step());
        Duration::try_from(after).map_or(self.started_at, |after| self.started_at + after)
    }

    /// Waits until the clock shows `at`, even if it is stepped meanwhile. Cancel safe.
    pub async fn sleep_until(&self, at: Timestamp) {
        loop {
            let step = self.step();
            let is_due = tokio::time::timeout_at(self.instant(at), self.stepped_since(step)).await.is_err();

            // Steps are only polled, so one may have moved the deadline since the last poll.
            if is_due && !self.has_stepped_since(step) {
                return;
            }
        }
    }

    /// Whether the clock was stepped by half a second or more since [`Clock::step`] returned `last_step`.
    pub fn has_stepped_since(&self, last_step: SignedDuration) -> bool {
        self.step().saturating_sub(last_step).abs() >= MIN_STEP
    }

    /// Waits until [`Clock::has_stepped_since`] is true, which takes up to two seconds to detect. Cancel safe.
    pub async fn stepped_since(&self, last_step: SignedDuration) {
        while !self.has_stepped_since(last_step) {
            match self.step_source {
                // A clock that is never stepped needs no polling, and a periodic timer would slow down tests
                // that advance time by days.
                ClockStepSource::Never => std::future::pending().await,
                ClockStepSource::System(first) if first.is_paused => std::future::pending().await,
                _ => tokio::time::sleep_until(next_poll(STEP_POLL_INTERVAL)).await,
            }
        }
    }
}

impl Default for Clock {
    fn default() -> Self {
        Self::system()
    }
}

#[cfg(test)]
mod tests;
