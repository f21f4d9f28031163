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
        let entry = entry?;
        if entry.is_expired_at(failed) {
            return None;
        }

        // A failure time well in the future means that the clock was set back, so do not wait.
        if now < failed - INITIAL_DELAY {
            return None;
        }

        let until = failed + entry.delay;
        if now < until { Some(until) } else { None }
    }

    /// Returns the backoff state after another attempt at `now`.
    pub(crate) fn next(entry: Option<&Self>, now: Timestamp) -> Self {
        let delay = match entry {
            Some(entry) if !entry.is_expired_at(now) => (entry.delay * 2).min(MAX_DELAY),
            _ => INITIAL_DELAY,
        };
        Self { delay, updated: now }
    }

    fn is_expired_at(&self, time: Timestamp) -> bool {
        time.duration_since(self.updated) > RESET_AFTER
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
