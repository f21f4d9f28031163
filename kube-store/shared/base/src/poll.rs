//! A schedule that the periodic tasks of a process share.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::Instant;

use crate::paused::is_time_paused;

/// A configured period is cut to this, so that adding it to an instant cannot overflow.
const MAX_PERIOD: Duration = Duration::from_secs(30 * 365 * 24 * 3600);

static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Returns when a task that runs every `period` should run next: after half a period at least, and one at most.
///
/// The times are multiples of the period, counted from one instant for the whole process, so its tasks wake it
/// together. Plain sleeps drift apart, and each then wakes several threads. Work that should be spread over time,
/// such as the heartbeats of simulated nodes, must not use this.
///
/// While tokio's time is paused, the wait is a whole period, so that a test does not depend on earlier ones.
#[must_use]
pub fn next_poll(period: Duration) -> Instant {
    let period = period.min(MAX_PERIOD);
    let now = Instant::now();
    if is_time_paused() {
        return now + period;
    }
    now + delay(now.saturating_duration_since(*EPOCH), period)
}

/// Returns the time until the next multiple of `period`, but at least half a period. That lower bound leaves a
/// pause after slow work, and between two readings that a task compares.
fn delay(since_epoch: Duration, period: Duration) -> Duration {
    let phase = since_epoch.as_nanos().checked_rem(period.as_nanos()).unwrap_or(0);
    let phase = Duration::from_nanos(u64::try_from(phase).unwrap_or(0));
    period.saturating_sub(phase).max(period / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_secs(2);

    #[test]
    fn polls_align_after_two_waits_and_are_never_late() {
        for start in (0..5000).step_by(7).map(Duration::from_millis) {
            let first = delay(start, PERIOD);
            let second = delay(start + first, PERIOD);

            assert!((PERIOD / 2..=PERIOD).contains(&first), "{start:?}");
            assert_eq!((start + first + second).as_nanos() % PERIOD.as_nanos(), 0, "{start:?}");
        }
        assert_eq!(delay(PERIOD, Duration::ZERO), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn poll_waits_whole_period_in_paused_time() {
        tokio::time::advance(Duration::from_millis(300)).await;
        assert_eq!(next_poll(PERIOD), Instant::now() + PERIOD);
        assert_eq!(next_poll(Duration::MAX), Instant::now() + MAX_PERIOD);
    }
}
