//! Detects a test that has paused tokio's time.

use tokio::time::Instant;

/// Whether tokio's clock is paused on this thread.
#[expect(clippy::disallowed_methods, reason = "the clock that a test cannot pause is the point")]
pub(crate) fn is_time_paused() -> bool {
    let tokio_now = Instant::now();
    let real = std::time::Instant::now();
    while real.elapsed().is_zero() {
        std::hint::spin_loop();
    }
    tokio_now.elapsed().is_zero()
}
