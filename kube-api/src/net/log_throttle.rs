//! Limits how often a log line that clients can cause is repeated.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(1);

/// Lets one log statement through once a second. It is meant to be a `static` beside that statement.
#[derive(Debug)]
pub(crate) struct LogThrottle(Mutex<Option<Instant>>);

impl LogThrottle {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(None))
    }

    pub(crate) fn allows(&self) -> bool {
        let mut last = self.0.lock();
        if last.is_some_and(|last| last.elapsed() < INTERVAL) {
            return false;
        }
        *last = Some(Instant::now());
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn log_throttle_allows_one_line_per_interval() {
        let throttle = LogThrottle::new();
        assert_eq!([throttle.allows(), throttle.allows()], [true, false]);
        tokio::time::advance(INTERVAL).await;
        assert_eq!([throttle.allows(), throttle.allows()], [true, false]);
    }
}
