//! A timeout that also holds while tokio's clock is paused.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::paused::is_time_paused;

/// The real time without a wake-up after which work that is overdue on a paused clock counts as stalled.
const MAX_IDLE: Duration = Duration::from_secs(10);
/// The step in which a paused clock follows real time.
const STEP: Duration = Duration::from_millis(10);

/// Returns the output of `work`, or `None` if it takes longer than `timeout`.
///
/// A paused clock cannot decide that alone. It jumps to the deadline as soon as all tasks wait, even if they wait for a
/// thread or a socket, and it stands still while any task is busy.
pub(super) async fn within<T>(timeout: Duration, work: impl Future<Output = T>) -> Option<T> {
    if !is_time_paused() {
        return tokio::time::timeout(timeout, work).await.ok();
    }

    // `FuturesUnordered` polls the work only when it was woken itself, and not at each wake-up of this task.
    let was_woken = AtomicBool::new(false);
    let mut work = pin!(work);
    let mut observed = FuturesUnordered::new();
    observed.push(poll_fn(|cx| {
        was_woken.store(true, Ordering::Relaxed);
        work.as_mut().poll(cx)
    }));

    // The deadlines come first, because busy work would leave them none of the task's budget.
    tokio::select! {
        biased;
        () = sleep_in_real_time(timeout) => None,
        () = stalled(timeout, &was_woken) => None,
        output = observed.next() => output,
    }
}

/// Waits for `timeout` on the paused clock, and then moves it with real time until the work has been idle for too long.
async fn stalled(timeout: Duration, was_woken: &AtomicBool) {
    sleep(timeout).await;

    let mut idle = Duration::ZERO;
    while idle < MAX_IDLE {
        // A paused clock stands still while a blocking task runs. If that task fails, the wait is only shorter.
        let _ = tokio::task::spawn_blocking(|| std::thread::park_timeout(STEP)).await;
        sleep(STEP).await;
        idle = if was_woken.swap(false, Ordering::Relaxed) { Duration::ZERO } else { idle + STEP };
    }
}

/// Sleeps on a thread of its own, because a blocking task would keep a paused clock from advancing.
async fn sleep_in_real_time(duration: Duration) {
    // Nothing is sent on either channel, so both results are errors. Dropping this future ends the thread, and
    // the end of the thread completes this future.
    let (_wake_on_drop, dropped) = mpsc::channel::<()>();
    let (elapsed, has_elapsed) = oneshot::channel::<()>();
    std::thread::spawn(move || {
        let _ = dropped.recv_timeout(duration);
        drop(elapsed);
    });
    let _ = has_elapsed.await;
}
