//! Computes the `Retry-After` value for rejected requests.

use std::collections::VecDeque;

/// The maximum `Retry-After` value, in seconds.
const MAX_RETRY_AFTER_SECS: u64 = 32;
/// The rate of rejections from which the `Retry-After` value grows.
const HIGH_REJECTIONS_PER_SEC: u64 = 3;

/// An adaptive `Retry-After` value that grows while many requests are rejected and shrinks when few are.
/// Times are seconds from an arbitrary origin.
#[derive(Debug)]
pub(super) struct RetryAfterTracker {
    after: u64,
    /// The time at which the `Retry-After` value last increased.
    raised_at: Option<u64>,
    /// Rejection counts per second, oldest first.
    rejections: VecDeque<RejectionBucket>,
}

/// The number of requests that were rejected within one second.
#[derive(Debug)]
struct RejectionBucket {
    second: u64,
    count: u64,
}

impl Default for RetryAfterTracker {
    fn default() -> Self {
        Self { after: 1, raised_at: None, rejections: VecDeque::new() }
    }
}

impl RetryAfterTracker {
    /// Records a rejection and returns the `Retry-After` value in seconds.
    pub(super) fn record_rejection(&mut self, now: u64) -> u32 {
        match self.rejections.back_mut() {
            Some(bucket) if bucket.second == now => bucket.count += 1,
            _ => {
                self.adapt(now);
                self.rejections.push_back(RejectionBucket { second: now, count: 1 });
            }
        }
        u32::try_from(self.after).unwrap_or(1)
    }

    /// Doubles the value or lowers it by a second, depending on the rejections within the last `after` seconds.
    fn adapt(&mut self, now: u64) {
        self.rejections.retain(|bucket| bucket.second + MAX_RETRY_AFTER_SECS >= now);
        let recent = self.rejections.iter().filter(|bucket| bucket.second + self.after >= now);
        let count: u64 = recent.map(|bucket| bucket.count).sum();

        // An increase shows its effect only once the clients have waited that long.
        let may_raise = self.raised_at.is_none_or(|raised| raised + self.after <= now);
        if may_raise && count >= HIGH_REJECTIONS_PER_SEC * self.after {
            self.after = (2 * self.after).min(MAX_RETRY_AFTER_SECS);
            self.raised_at = Some(now);
        } else if count < self.after {
            self.after = (self.after - 1).max(1);
        }
    }
}
