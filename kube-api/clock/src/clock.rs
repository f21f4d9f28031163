//! Wall-clock time: the system's in production, simulated where tokio's time is paused.

mod step;

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use tokio::time::Instant;

use step::Reading;

/// How often a timer looks whether the clock was set, and the least step that it cares about.
const POLL: Duration = Duration::from_secs(2);
const NOTABLE: SignedDuration = SignedDuration::from_millis(500);

/// A wall clock that advances with tokio's clock, so that a test that pauses time controls it too. Cheap to copy.
///
/// [`Clock::system`] can be stepped forwards and backwards. Measure durations with [`Clock::steady`] or tokio's
/// `Instant`, and wait for a wall-clock time with [`Clock::sleep_until`].
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    wall: Timestamp,
    since: Instant,
    steps: Steps,
}

/// Who sets a clock.
#[derive(Clone, Copy, Debug)]
enum Steps {
    Nobody,
    System(Reading),
    Simulated(fn() -> SignedDuration),
}

impl Clock {
    /// A clock that starts at `wall` and is never stepped.
    pub fn starting_at(wall: Timestamp) -> Self {
        Self { wall, since: Instant::now(), steps: Steps::Nobody }
    }

    /// A clock that starts at `wall`; an alias of [`Clock::starting_at`].
    pub fn anchored(wall: Timestamp) -> Self {
        Self::starting_at(wall)
    }

    /// The system clock, including its steps. While tokio's time is paused it follows only that.
    pub fn system() -> Self {
        let reading = Reading::now();
        Self { steps: Steps::System(reading), ..Self::starting_at(reading.wall) }
    }

    /// A clock that a test can step: `step` returns the total offset.
    #[must_use]
    pub fn with_steps(self, step: fn() -> SignedDuration) -> Self {
        Self { steps: Steps::Simulated(step), ..self }
    }

    /// Whether tokio's clock is paused on this thread.
    #[expect(clippy::disallowed_methods, reason = "the clock that a test cannot pause is the point")]
    pub fn is_paused() -> bool {
        let (ours, real) = (Instant::now(), std::time::Instant::now());
        while real.elapsed().is_zero() {
            std::hint::spin_loop();
        }
        ours.elapsed().is_zero()
    }

    /// The time now.
    pub fn now(&self) -> Timestamp {
        self.at(Instant::now())
    }

    /// Now, in whole seconds as objects carry it: `2026-01-02T03:04:05Z`.
    pub fn rfc3339(&self) -> String {
        self.rfc3339_after(Duration::ZERO)
    }

    /// A later time, in whole seconds as objects carry it.
    pub fn rfc3339_after(&self, later: Duration) -> String {
        let seconds = self.now().as_second().saturating_add_unsigned(later.as_secs());
        Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX).to_string()
    }

    /// Monotonic time: what the clock would show had it never been stepped. [`Clock::now`] is this plus
    /// [`Clock::step`].
    #[doc(alias = "monotonic")]
    pub fn steady(&self) -> Timestamp {
        self.steady_at(Instant::now())
    }

    /// The sum of all steps since the clock was created.
    pub fn step(&self) -> SignedDuration {
        match self.steps {
            Steps::Nobody => SignedDuration::ZERO,
            Steps::System(first) => Reading::now().step_since(first),
            Steps::Simulated(step) => step(),
        }
    }

    /// Converts a [`Clock::steady`] time to wall-clock time, using the current offset.
    pub fn wall(&self, steady: Timestamp) -> Timestamp {
        steady.saturating_add(self.step()).unwrap_or(steady)
    }

    /// What it shows at a moment of tokio's clock.
    pub fn at(&self, moment: Instant) -> Timestamp {
        self.wall(self.steady_at(moment))
    }

    fn steady_at(&self, moment: Instant) -> Timestamp {
        let passed = SignedDuration::try_from(moment - self.since).unwrap_or(SignedDuration::MAX);
        self.wall.checked_add(passed).unwrap_or(Timestamp::MAX)
    }

    /// Converts `at` to tokio's clock, assuming no further step. A time before the clock's start maps to its start.
    pub fn instant(&self, at: Timestamp) -> Instant {
        let after = at.duration_since(self.wall).saturating_sub(self.step());
        Duration::try_from(after).map_or(self.since, |after| self.since + after)
    }

    /// Waits until the clock shows `at`, even if it is stepped meanwhile. Cancel safe.
    pub async fn sleep_until(&self, at: Timestamp) {
        loop {
            let step = self.step();
            let woken = tokio::time::timeout_at(self.instant(at), self.stepped_since(step)).await;
            if woken.is_err() && !self.has_stepped_since(step) {
                return;
            }
        }
    }

    /// Whether the clock was stepped by half a second or more since [`Clock::step`] was `known`.
    pub fn has_stepped_since(&self, known: SignedDuration) -> bool {
        self.step().saturating_sub(known).abs() >= NOTABLE
    }

    /// Waits until [`Clock::has_stepped_since`] holds, which it notices within two seconds. Cancel safe.
    pub async fn stepped_since(&self, known: SignedDuration) {
        while !self.has_stepped_since(known) {
            match self.steps {
                // A timer that never ends would slow down tests that pass days.
                Steps::Nobody => std::future::pending().await,
                Steps::System(first) if first.is_paused => std::future::pending().await,
                _ => tokio::time::sleep(POLL).await,
            }
        }
    }
}

impl Default for Clock {
    fn default() -> Self {
        Self::system()
    }
}

#[cfg(test)]
mod tests;
