//! Detects a test that has paused tokio's time.

use tokio::time::Instant;

/// Whether tokio's clock is paused on this thread.
#[expect(clippy::disallowed_methods, reason = "needs the clock that a test cannot pause")]
pub(crate) fn is_time_paused() -> bool {
    let tokio_now = Instant::now();

    // Once the real clock has ticked, tokio's has moved too, unless it is paused.
    let real = std::time::Instant::now();
    while real.elapsed().is_zero() {
        std::hint::spin_loop();
    }
    tokio_now.elapsed().is_zero()
}
