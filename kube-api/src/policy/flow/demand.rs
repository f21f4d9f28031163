//! How many places a level could have used lately.

use std::time::Duration;

use tokio::time::Instant;

/// Adds up a number over time.
#[derive(Debug, Clone)]
pub(super) struct Demand {
    now: Instant,
    value: f64,
    seconds: f64,
    /// Of the value, and of its square, each times the seconds that it lasted.
    sums: (f64, f64),
    highest: f64,
}

/// What a number was like for a while.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Seen {
    pub(super) average: f64,
    /// The standard deviation.
    pub(super) deviation: f64,
    pub(super) highest: f64,
}

impl Demand {
    pub(super) fn new(now: Instant) -> Self {
        Self { now, value: 0.0, seconds: 0.0, sums: (0.0, 0.0), highest: 0.0 }
    }

    pub(super) fn set(&mut self, value: u32, now: Instant) {
        self.advance(now);
        self.value = value.into();
        self.highest = self.highest.max(self.value);
    }

    fn advance(&mut self, now: Instant) {
        let passed: Duration = now.saturating_duration_since(self.now);
        self.now = self.now.max(now);
        let seconds = passed.as_secs_f64();
        self.seconds += seconds;
        self.sums.0 += self.value * seconds;
        self.sums.1 += self.value * self.value * seconds;
    }

    /// What it was like since this was last asked.
    pub(super) fn take(&mut self, now: Instant) -> Seen {
        self.advance(now);
        let seen = if self.seconds > 0.0 {
            let (average, square) = (self.sums.0 / self.seconds, self.sums.1 / self.seconds);
            Seen { average, deviation: (square - average * average).max(0.0).sqrt(), highest: self.highest }
        } else {
            Seen { highest: self.highest, ..Seen::default() }
        };
        (self.seconds, self.sums, self.highest) = (0.0, (0.0, 0.0), self.value);
        seen
    }
}
