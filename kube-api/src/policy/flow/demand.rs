//! Tracks the recent seat demand of a priority level.

use tokio::time::Instant;

/// Integrates seat demand over time.
#[derive(Debug, Clone)]
pub(super) struct SeatDemandIntegrator {
    updated_at: Instant,
    /// The current demand, in seats.
    value: f64,
    /// The length of the current period so far.
    seconds: f64,
    /// The time integrals of the demand and of its square.
    integral: f64,
    integral_of_square: f64,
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
        Self { updated_at: now, value: 0.0, seconds: 0.0, integral: 0.0, integral_of_square: 0.0, max: 0.0 }
    }

    pub(super) fn set(&mut self, value: u32, now: Instant) {
        self.advance(now);
        self.value = value.into();
        self.max = self.max.max(self.value);
    }

    fn advance(&mut self, now: Instant) {
        let seconds = now.saturating_duration_since(self.updated_at).as_secs_f64();
        self.updated_at = self.updated_at.max(now);
        self.seconds += seconds;
        self.integral += self.value * seconds;
        self.integral_of_square += self.value * self.value * seconds;
    }

    /// Returns the statistics since the previous call and starts a new period.
    pub(super) fn take(&mut self, now: Instant) -> SeatDemandStats {
        self.advance(now);
        let mut stats = SeatDemandStats { average: 0.0, deviation: 0.0, max: self.max };
        if self.seconds > 0.0 {
            stats.average = self.integral / self.seconds;
            // Rounding can make the variance of a constant demand slightly negative.
            let variance = self.integral_of_square / self.seconds - stats.average * stats.average;
            stats.deviation = variance.max(0.0).sqrt();
        }

        self.seconds = 0.0;
        self.integral = 0.0;
        self.integral_of_square = 0.0;
        self.max = self.value;
        stats
    }
}
