//! Steps of the system clock: NTP's first correction, `date --set`, a resume from suspend.
//!
//! The kernel slews the wall clock and the monotonic one together, so their distance changes by steps only. Reading the wall clock
//! alone would be simpler, but would not move when a test advances tokio's paused time.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};

/// Smaller changes are the noise of reading two clocks one after the other.
const NOISE: SignedDuration = SignedDuration::from_millis(5);
/// A reading that took longer was preempted, and is repeated.
const QUICK: Duration = Duration::from_millis(1);
const ATTEMPTS: usize = 16;

/// The wall clock and the monotonic clock at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    pub(super) wall: Timestamp,
    monotonic: std::time::Instant,
    /// Whether tokio's clock stood still meanwhile.
    pub(super) is_paused: bool,
}

impl Reading {
    pub(super) fn now() -> Self {
        let mut quick = (0..ATTEMPTS).map(|_| Self::timed()).filter(|(_, took)| *took < QUICK);
        quick.next().unwrap_or_else(Self::timed).0
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "the monotonic clock that a test cannot pause is the point"
    )]
    fn timed() -> (Self, Duration) {
        let (before, monotonic) = (tokio::time::Instant::now(), std::time::Instant::now());
        let (wall, took) = (Timestamp::now(), monotonic.elapsed());
        let is_paused = !took.is_zero() && before.elapsed().is_zero();
        (Self { wall, monotonic, is_paused }, took)
    }

    /// By how much the system clock was set since an earlier reading. Simulated time knows no steps.
    pub(super) fn step_since(self, earlier: Self) -> SignedDuration {
        let passed = SignedDuration::try_from(self.monotonic - earlier.monotonic).unwrap_or_default();
        let step = self.wall.duration_since(earlier.wall) - passed;
        if self.is_paused || step.abs() < NOISE { SignedDuration::ZERO } else { step }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_monotonic_clock_has_not_seen_is_a_step() {
        let first = Reading::now();
        let step = |wall: i64, is_paused| {
            let wall = first.wall + SignedDuration::from_millis(wall);
            let monotonic = first.monotonic + Duration::from_secs(10);
            Reading { wall, monotonic, is_paused }.step_since(first).as_millis()
        };
        assert_eq!([10_000, 10_001, 70_000, -50_000].map(|wall| step(wall, false)), [0, 0, 60_000, -60_000]);
        assert_eq!(step(70_000, true), 0);
    }
}
