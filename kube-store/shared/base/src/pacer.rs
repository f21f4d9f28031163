//! Limits the share of time that a loop spends on recomputing derived state.

use std::time::Duration;

use tokio::time::Instant;

/// Under sustained load, the pause after a recomputation is this multiple of its duration.
const PAUSE_FACTOR: u32 = 20;
/// This much pause is waived after a quiet period, so that a few changes in a row take effect at once.
const BURST: Duration = Duration::from_secs(1);

/// Paces a loop that recomputes state from all objects whenever one changes. Without pauses, N changes in a
/// row cost N² steps; with them, the changes that arrive during a pause share one recomputation.
#[derive(Debug)]
pub struct Pacer {
    max_pause: Duration,
    /// The time at which all recomputations so far will have been paid for with pauses.
    paid_at: Instant,
}

impl Pacer {
    /// Creates a pacer whose pauses last at most `max_pause`.
    #[must_use]
    pub fn new(max_pause: Duration) -> Self {
        Self { max_pause, paid_at: Instant::now() }
    }

    /// Records a recomputation that has just ended, and returns the pause before the next one.
    pub fn pause_after(&mut self, took: Duration) -> Duration {
        let now = Instant::now();
        let debt = self.paid_at.saturating_duration_since(now) + took * PAUSE_FACTOR;
        let debt = debt.min(BURST + self.max_pause);
        self.paid_at = now + debt;
        debt.saturating_sub(BURST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLISECOND: Duration = Duration::from_millis(1);

    #[tokio::test(start_paused = true)]
    async fn pacer_pauses_only_under_sustained_load() {
        let mut pacer = Pacer::new(300 * MILLISECOND);
        let mut pauses = Vec::new();
        for took in [25, 25, 10, 10, 9000, 5] {
            let pause = pacer.pause_after(took * MILLISECOND);
            pauses.push(pause.as_millis());
            tokio::time::advance(pause).await;
        }
        assert_eq!(pauses, [0, 0, 200, 200, 300, 100]);
        tokio::time::advance(BURST).await;
        assert_eq!(pacer.pause_after(25 * MILLISECOND), Duration::ZERO);
    }
}
