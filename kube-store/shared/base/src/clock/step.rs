//! Detects steps of the system clock, such as NTP's first correction, `date --set` or a resume from suspend.
//!
//! The kernel slews the wall clock and the monotonic clock together, so their difference changes only on a
//! step. Reading only the wall clock would be simpler, but it would not move when a test advances tokio's
//! paused time.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};

/// Differences between the wall clock and the monotonic clock below this threshold are ignored as jitter from
/// reading the two one after the other.
const MAX_JITTER: SignedDuration = SignedDuration::from_millis(5);
/// A reading of both clocks that takes longer than this was preempted, and is retried.
const MAX_READ_TIME: Duration = Duration::from_millis(1);
const MAX_READ_ATTEMPTS: usize = 16;

/// A simultaneous reading of the wall clock and the monotonic clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClockReading {
    pub(super) wall: Timestamp,
    monotonic: std::time::Instant,
    /// Whether tokio's clock was paused during the reading.
    pub(super) is_paused: bool,
}

impl ClockReading {
    pub(super) fn now() -> Self {
        for _ in 0..MAX_READ_ATTEMPTS {
            let (reading, took) = Self::read_timed();
            if took < MAX_READ_TIME {
                return reading;
            }
        }

        // On a machine this busy, an imprecise reading is better than waiting for a precise one.
        let (reading, _) = Self::read_timed();
        reading
    }

    /// Reads the clocks, and also returns how long that took.
    #[expect(clippy::disallowed_methods, reason = "needs the monotonic clock that a test cannot pause")]
    fn read_timed() -> (Self, Duration) {
        let before = tokio::time::Instant::now();
        let monotonic = std::time::Instant::now();
        let wall = Timestamp::now();
        let took = monotonic.elapsed();

        // tokio's clock is paused if it stood still while the real one moved.
        let is_paused = !took.is_zero() && before.elapsed().is_zero();
        (Self { wall, monotonic, is_paused }, took)
    }

    /// Returns how far the system clock was stepped since an earlier reading. Always zero while tokio's time
    /// is paused.
    pub(super) fn step_since(self, earlier: Self) -> SignedDuration {
        let elapsed = SignedDuration::try_from(self.monotonic - earlier.monotonic).unwrap_or_default();
        let step = self.wall.duration_since(earlier.wall) - elapsed;
        if self.is_paused || step.abs() < MAX_JITTER { SignedDuration::ZERO } else { step }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_step_is_wall_time_minus_monotonic_time() {
        let first = ClockReading::now();
        let step = |wall: i64, is_paused| {
            let wall = first.wall + SignedDuration::from_millis(wall);
            let monotonic = first.monotonic + Duration::from_secs(10);
            ClockReading { wall, monotonic, is_paused }.step_since(first).as_millis()
        };
        assert_eq!([10_000, 10_001, 70_000, -50_000].map(|wall| step(wall, false)), [0, 0, 60_000, -60_000]);
        assert_eq!(step(70_000, true), 0);
    }
}
