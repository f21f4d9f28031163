//! The backoff durations and limits of the scheduling queue.

use std::time::Duration;

use crate::Error;

/// Configuration of the scheduling queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueConfig {
    /// Backoff after the first failed attempt; doubles with each further one. Default 1 s.
    pub initial_backoff: Duration,
    /// Longest backoff. Default 10 s.
    pub max_backoff: Duration,
    /// How long a pod may stay in the unschedulable pool before it is tried again anyway. Default 5 min.
    pub max_unschedulable: Duration,
    /// The maximum number of cluster events kept for in-flight pods; a pod whose events were dropped is
    /// requeued. Default 10,000.
    pub max_events: usize,
}

impl Default for QueueConfig {
    fn default() -> Self {
        Self {
            initial_backoff: Duration::from_secs(1),
            max_backoff: Duration::from_secs(10),
            max_unschedulable: Duration::from_secs(300),
            max_events: 10_000,
        }
    }
}

impl QueueConfig {
    /// Validates the durations.
    ///
    /// # Errors
    /// [`Error::Config`] when a duration is zero or the maximum backoff is below the initial one.
    pub fn validate(&self) -> Result<(), Error> {
        if self.initial_backoff.is_zero()
            || self.max_backoff < self.initial_backoff
            || self.max_unschedulable.is_zero()
        {
            return Err(Error::Config(
                "queue durations must be positive, and the maximum backoff at least the initial backoff"
                    .to_owned(),
            ));
        }
        Ok(())
    }

    /// The backoff after the given number of attempts.
    #[must_use]
    pub fn backoff(&self, attempts: u32) -> Duration {
        let factor = 1_u32.checked_shl(attempts.saturating_sub(1)).unwrap_or(u32::MAX);
        self.initial_backoff.saturating_mul(factor).min(self.max_backoff)
    }
}
