//! The retry backoff of the list-and-watch loop.

use std::time::Duration;

use fastrand::Rng;
use tokio::time::{Instant, sleep};

/// The backoff after the first failure. It doubles with each further failure.
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
/// The minimum backoff before a relist, the most expensive request for an API server.
const MIN_RELIST_BACKOFF: Duration = Duration::from_secs(1);
/// The upper bound of the backoff.
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// The upper bound of the backoff while the API server is unreachable, when retries put no load on it.
const MAX_UNREACHABLE_BACKOFF: Duration = Duration::from_secs(2);

/// Exponential backoff with jitter for list and watch requests.
pub(crate) struct WatchBackoff {
    delay: Duration,
    /// The time at which the last attempt started.
    attempt_started: Instant,
    /// Whether the last list or watch attempt has ended, so that the next attempt must back off first.
    pub(crate) stopped: bool,
    pub(crate) random: Rng,
}

impl WatchBackoff {
    pub(crate) fn new(random: Rng) -> Self {
        Self { delay: INITIAL_BACKOFF, attempt_started: Instant::now(), stopped: false, random }
    }

    /// Starts an attempt, after the backoff if the previous attempt has ended. A long-lived attempt resets
    /// the backoff.
    pub(crate) async fn start_attempt(&mut self) {
        if std::mem::take(&mut self.stopped) {
            if self.attempt_started.elapsed() >= MAX_BACKOFF {
                self.reset();
            }
            sleep(self.delay.mul_f64(1.0 + self.random.f64())).await;
            self.delay = (self.delay * 2).min(MAX_BACKOFF);
        }
        self.attempt_started = Instant::now();
    }

    /// Raises the backoff to the minimum for a relist.
    pub(crate) fn on_relist(&mut self) {
        self.delay = self.delay.max(MIN_RELIST_BACKOFF);
    }

    /// Caps the backoff after a connection failure, so that clients reconnect within seconds after an outage
    /// of any length.
    pub(crate) fn on_unreachable(&mut self) {
        self.delay = self.delay.min(MAX_UNREACHABLE_BACKOFF);
    }

    pub(crate) fn reset(&mut self) {
        self.delay = INITIAL_BACKOFF;
    }
}
