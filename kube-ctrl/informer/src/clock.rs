//! Wall-clock time that follows tokio's clock.

use jiff::{SignedDuration, Timestamp};
use tokio::time::Instant;

/// A wall clock anchored to tokio's clock, so that a test that pauses time moves this clock too. Cheap to copy.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    wall: Timestamp,
    since: Instant,
}

impl Clock {
    /// A clock that shows `wall` now.
    pub fn starting_at(wall: Timestamp) -> Self {
        Self { wall, since: Instant::now() }
    }

    /// The same as [`Clock::starting_at`].
    pub fn anchored(wall: Timestamp) -> Self {
        Self::starting_at(wall)
    }

    /// A clock that shows the machine's time, read once. It does not follow later adjustments of the machine's clock.
    pub fn system() -> Self {
        Self::starting_at(Timestamp::now())
    }

    /// The time now.
    pub fn now(&self) -> Timestamp {
        self.at(Instant::now())
    }

    /// What it shows at a moment of tokio's clock.
    pub(crate) fn at(&self, moment: Instant) -> Timestamp {
        let passed = SignedDuration::try_from(moment - self.since).unwrap_or(SignedDuration::MAX);
        self.wall.checked_add(passed).unwrap_or(Timestamp::MAX)
    }

    /// When `at` will be or was on tokio's clock; a time before the clock began is its beginning.
    pub fn instant(&self, at: Timestamp) -> Instant {
        let after = at.duration_since(self.wall);
        std::time::Duration::try_from(after).map_or(self.since, |after| self.since + after)
    }
}
