//! Tracks the recent seat demand of a priority level.

use std::time::Duration;

use tokio::time::Instant;

/// Integrates seat demand over time.
#[derive(Debug, Clone)]
pub(super) struct SeatDemandIntegrator {
    updated_at: Instant,
    value: f64,
    seconds: f64,
    /// The time integrals of the seat demand and of its square.
    sums: (f64, f64),
    max: f64,
}

/// Time-weighted statistics of seat demand over one period.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct SeatDemandStats {
    pub(super) average: f64,
    /// The standard deviation.
    pub(super) deviation: f64,
    pub(super) max: f64,
}

impl SeatDemandIntegrator {
    pub(super) fn new(now: Instant) -> Self {
        Self { updated_at: now, value: 0.0, seconds: 0.0, sums: (0.0, 0.0), max: 0.0 }
    }

    pub(super) fn set(&mut self, value: u32, now: Instant) {
        self.advance(now);
        self.value = value.into();
        self.max = self.max.max(self.value);
    }

    fn advance(&mut self, now: Instant) {
        let elapsed: Duration = now.saturating_duration_since(self.updated_at);
        self.updated_at = self.updated_at.max(now);
        let seconds = elapsed.as_secs_f64();
        self.seconds += seconds;
        self.sums.0 += self.value * seconds;
        self.sums.1 += self.value * self.value * seconds;
    }

    /// Returns the statistics since the previous call and starts a new period.
    pub(super) fn take(&mut self, now: Instant) -> SeatDemandStats {
        self.advance(now);
        let stats = if self.seconds > 0.0 {
            let average = self.sums.0 / self.seconds;
            let square = self.sums.1 / self.seconds;
            SeatDemandStats {
                average,
                deviation: (square - average * average).max(0.0).sqrt(),
                max: self.max,
            }
        } else {
            SeatDemandStats { max: self.max, ..SeatDemandStats::default() }
        };
        self.seconds = 0.0;
        self.sums = (0.0, 0.0);
        self.max = self.value;
        stats
    }
}
