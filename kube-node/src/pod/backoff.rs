//! Exponential backoff for container restarts and image pulls: 10 s, doubling up to 300 s, and reset after
//! 600 s without a failure.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};

const INITIAL_DELAY: SignedDuration = SignedDuration::from_secs(10);
const MAX_DELAY: SignedDuration = SignedDuration::from_secs(300);
/// A backoff that was not updated for this long is reset.
const RESET_AFTER: SignedDuration = SignedDuration::from_secs(600);

/// The backoff state of one repeatedly failing operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Backoff {
    pub(crate) delay: SignedDuration,
    pub(crate) updated: Timestamp,
}

impl Backoff {
    /// Returns the end of the backoff after a failure at `failed`, or `None` if a retry may start immediately.
    pub(crate) fn retry_at(entry: Option<&Self>, failed: Timestamp, now: Timestamp) -> Option<Timestamp> {
        let entry = entry.filter(|e| failed.duration_since(e.updated) <= RESET_AFTER)?;
        let until = failed + entry.delay;
        // A failure time well in the future means that the clock was set back, so do not wait.
        (failed - INITIAL_DELAY..until).contains(&now).then_some(until)
    }

    /// Returns the backoff state after another attempt at `now`.
    pub(crate) fn next(entry: Option<&Self>, now: Timestamp) -> Self {
        let delay = match entry.filter(|e| now.duration_since(e.updated) <= RESET_AFTER) {
            None => INITIAL_DELAY,
            Some(entry) => (entry.delay * 2).min(MAX_DELAY),
        };
        Self { delay, updated: now }
    }

    /// Limits the delay to `max`.
    pub(crate) fn at_most(self, max: Duration) -> Self {
        Self { delay: self.delay.min(max.try_into().unwrap_or(MAX_DELAY)), ..self }
    }
}

/// Formats a delay like a Go duration: `10s`, `1m20s`, `5m0s`.
pub(crate) fn format_delay(delay: SignedDuration) -> String {
    kube_api_values::duration::format(SignedDuration::from_secs(delay.as_secs()))
}
