use std::panic::Location;
use std::time::{Duration, Instant};

/// The test deadline, long enough that only a hang reaches it, even on an overloaded machine.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Fails a polling loop after two minutes.
///
/// The deadline uses real time. A paused tokio clock stands still while a loop only yields, and jumps ahead
/// while a loop waits for a socket or another thread, so a tokio timeout would fire too early or never.
#[derive(Debug, Clone, Copy)]
pub struct Deadline {
    started: Instant,
    timeout: Duration,
    location: &'static Location<'static>,
}

impl Deadline {
    /// Starts the deadline. A timeout panic names the caller's source line.
    #[track_caller]
    #[expect(clippy::disallowed_methods, reason = "the deadline must pass while tokio's clock is paused")]
    pub fn start() -> Self {
        Self { started: Instant::now(), timeout: TIMEOUT, location: Location::caller() }
    }

    /// Panics if the deadline has passed.
    pub fn check(&self) {
        let Self { started, timeout, location } = self;
        assert!(started.elapsed() < *timeout, "the wait at {location} timed out after {timeout:?}");
    }

    /// Checks the deadline, then sleeps on tokio's clock.
    pub async fn sleep(&self, interval: Duration) {
        self.check();
        tokio::time::sleep(interval).await;
    }

    /// Checks the deadline, then lets other tasks run without advancing a paused clock.
    pub async fn yield_now(&self) {
        self.check();
        tokio::task::yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[should_panic(expected = "deadline.rs")]
    async fn expired_deadline_panics_with_caller_location() {
        Deadline { timeout: Duration::ZERO, ..Deadline::start() }.yield_now().await;
    }
}
