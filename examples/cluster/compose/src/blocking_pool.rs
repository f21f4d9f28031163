//! Keeps a runtime's pool of blocking threads from running empty.

use std::panic::catch_unwind;
use std::time::Duration;

/// Less than half of the ten seconds after which tokio ends an idle thread.
const INTERVAL: Duration = Duration::from_secs(4);

/// Keeps a thread in the current runtime's blocking pool. Never returns.
///
/// When the machine is out of PIDs, `spawn_blocking` and every file operation of tokio wait for a thread of the pool,
/// but panic if it has none. A longer `thread_keep_alive` would keep all threads of a burst, and their PIDs. The
/// periodic task also starts a thread after a shortage, for work that is queued behind a long call.
pub async fn keep_blocking_thread() {
    loop {
        if catch_unwind(|| drop(tokio::task::spawn_blocking(|| {}))).is_err() {
            tracing::debug!("failed to start a blocking thread, retrying");
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocking_pool_gets_a_thread_before_it_has_work() {
        let (started, starts) = std::sync::mpsc::channel();
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().on_thread_start(move || _ = started.send(())).build().unwrap();

        runtime.spawn(keep_blocking_thread());
        runtime.block_on(tokio::task::yield_now());
        assert_eq!(starts.recv_timeout(Duration::from_secs(60)), Ok(()));
    }
}
