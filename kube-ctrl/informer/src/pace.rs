//! When a server is asked again.

use std::time::Duration;

use fastrand::Rng;
use tokio::time::{Instant, sleep};

/// The pause after a first failure; twice as long after each further one.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
/// The least before a list that replaces another one: nothing costs a server more.
const LIST_PAUSE: Duration = Duration::from_secs(1);
/// The longest pause.
const LAST_PAUSE: Duration = Duration::from_secs(30);
/// The longest pause while the server is unreachable, when asking costs it nothing.
const UNREACHABLE_PAUSE: Duration = Duration::from_secs(2);

/// When to ask again.
pub(crate) struct Pace {
    pause: Duration,
    /// When the last attempt began.
    since: Instant,
    /// Whether it is over.
    pub(crate) stopped: bool,
    pub(crate) random: Rng,
}

impl Pace {
    pub(crate) fn new(random: Rng) -> Self {
        Self { pause: FIRST_PAUSE, since: Instant::now(), stopped: false, random }
    }

    /// Begins an attempt, after a pause if another one has just ended. One that went well for long is no reason for a longer pause.
    pub(crate) async fn begin(&mut self) {
        if std::mem::take(&mut self.stopped) {
            if self.since.elapsed() >= LAST_PAUSE {
                self.reset();
            }
            sleep(self.pause.mul_f64(1.0 + self.random.f64())).await;
            self.pause = (self.pause * 2).min(LAST_PAUSE);
        }
        self.since = Instant::now();
    }

    /// The next attempt is a list that replaces another one.
    pub(crate) fn lists_again(&mut self) {
        self.pause = self.pause.max(LIST_PAUSE);
    }

    /// The last attempt did not reach the server. After an outage of any length, clients are back within seconds.
    pub(crate) fn unreachable(&mut self) {
        self.pause = self.pause.min(UNREACHABLE_PAUSE);
    }

    pub(crate) fn reset(&mut self) {
        self.pause = FIRST_PAUSE;
    }
}
