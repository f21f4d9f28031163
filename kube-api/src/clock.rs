//! Wall-clock time: the system's in production, simulated where tokio's time is paused.

mod step;

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use tokio::time::Instant;

use step::Reading;

/// A wall clock. Cheap to clone.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    start: Timestamp,
    anchor: Instant,
    /// Set if it follows the system clock.
    system: Option<Reading>,
}

impl Clock {
    /// A clock that shows `now` at this moment, and moves with tokio's clock.
    pub fn starting_at(now: Timestamp) -> Self {
        Self { start: now, anchor: Instant::now(), system: None }
    }

    /// The system clock, also after it was set. While tokio's time is paused it moves with that alone.
    pub fn system() -> Self {
        let reading = Reading::now();
        Self { system: Some(reading), ..Self::starting_at(reading.wall) }
    }

    /// What it shows.
    pub fn now(&self) -> Timestamp {
        let passed = SignedDuration::try_from(self.anchor.elapsed()).unwrap_or(SignedDuration::MAX);
        let step = self.system.map(|first| Reading::now().step_since(first)).unwrap_or_default();
        self.start.checked_add(passed.saturating_add(step)).unwrap_or(Timestamp::MAX)
    }

    /// Now and a bit more, in whole seconds as objects carry it.
    pub fn rfc3339_after(&self, later: Duration) -> String {
        let seconds = self.now().as_second().saturating_add_unsigned(later.as_secs());
        Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX).to_string()
    }

    /// Now, in whole seconds as objects carry it: `2026-01-02T03:04:05Z`.
    pub fn rfc3339(&self) -> String {
        self.rfc3339_after(Duration::ZERO)
    }
}

impl Default for Clock {
    fn default() -> Self {
        Self::system()
    }
}
