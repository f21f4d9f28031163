//! Tracks when a connection or flow last carried data.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

#[derive(Debug)]
pub(super) struct LastActivity(Mutex<Instant>);

impl LastActivity {
    pub(super) fn now() -> Self {
        Self(Mutex::new(Instant::now()))
    }

    pub(super) fn touch(&self) {
        *self.0.lock() = Instant::now();
    }

    pub(super) fn get(&self) -> Instant {
        *self.0.lock()
    }

    /// Completes once there has been no activity for `limit`.
    pub(super) async fn idle_for(&self, limit: Duration) {
        while let Some(rest) = limit.checked_sub(self.get().elapsed()).filter(|rest| !rest.is_zero()) {
            sleep(rest).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn activity_postpones_idle_timeout() {
        let start = Instant::now();
        let activity = LastActivity::now();
        let touch = async {
            sleep(Duration::from_secs(40)).await;
            activity.touch();
        };
        tokio::join!(activity.idle_for(Duration::from_secs(60)), touch);
        assert_eq!(start.elapsed().as_secs(), 100);
    }
}
