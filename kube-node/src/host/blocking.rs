//! Runs filesystem calls that may block for a long time, or forever.

use std::any::Any;
use std::fs::Metadata;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::{
    LazyLock,
    mpsc::{Sender, channel},
};
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{sleep, timeout};

use crate::{Clock, Error, Result};

/// The limit of threads, far above normal use because each call on a hung disk occupies one.
const MAX_THREADS: usize = 4096;
/// How long a call counts towards [`RUNNING`]. It may hang after that, and must not delay others.
const SLOW_CALL: Duration = Duration::from_millis(100);
/// Less than the 10 s after which tokio ends an idle thread.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(4);

/// Limits concurrent calls, so that a pod with thousands of volumes does not start thousands of threads.
static RUNNING: Semaphore = Semaphore::const_new(16);

/// A runtime that serves only as a thread pool, since starting one pod takes a dozen calls. It is never dropped.
static POOL: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
    Builder::new_current_thread().thread_name("volumes").max_blocking_threads(MAX_THREADS).build()
});

type AnyOutput = Box<dyn Any + Send>;
type Work = Box<dyn FnOnce() -> Result<AnyOutput> + Send>;

/// Runs `work` on a detached thread. The thread is never joined, so a hung disk blocks neither a caller that
/// cancels nor process exit.
///
/// The caller's runtime cannot run the work, because its shutdown waits for its threads.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let output = run(Box::new(move || Ok(Box::new(work()?) as AnyOutput))).await?;
    output.downcast().map(|output| *output).map_err(|_| thread_ended())
}

/// Reads the metadata of a path that may be on a hung disk, where `tokio::fs` would block the runtime's shutdown.
pub(crate) async fn metadata(path: &Path) -> Result<Metadata> {
    let path = path.to_owned();
    blocking(move || path.metadata().map_err(Error::io(format!("look at {}", path.display())))).await
}

/// Keeps one blocking thread alive, in the caller's runtime and in the pool for files.
///
/// If no thread can start, tokio queues a blocking call while it has one, and otherwise panics. That includes the calls
/// in `tokio::fs`, and those of other components in the process. Each round also starts on a queue that a shortage
/// has left behind.
pub(crate) async fn keep_threads_alive() {
    while !Clock::is_paused() {
        wake_thread(&Handle::current());
        if let Ok(pool) = &*POOL {
            wake_thread(pool.handle());
        }
        sleep(KEEP_ALIVE_INTERVAL).await;
    }
}

fn wake_thread(runtime: &Handle) {
    if catch_unwind(AssertUnwindSafe(|| drop(runtime.spawn_blocking(|| ())))).is_err() {
        tracing::debug!("failed to start a thread, retrying");
    }
}

/// Takes a trait object, so that the channel and the task are compiled once instead of once per caller.
async fn run(work: Work) -> Result<AnyOutput> {
    let pool = POOL
        .as_ref()
        .map_err(|error| Error::Unavailable { what: "thread for files", reason: error.to_string() })?;
    if Clock::is_paused() {
        return run_with_paused_clock(pool, work).await;
    }

    let permit = RUNNING.acquire().await;
    let (sender, mut receiver) = oneshot::channel();
    // The caller may have been cancelled before the result is sent.
    pool.spawn_blocking(move || drop(sender.send(work())));
    let result = match timeout(SLOW_CALL, &mut receiver).await {
        Ok(result) => result,
        Err(_) => {
            drop(permit);
            receiver.await
        }
    };
    result.unwrap_or_else(|_| Err(thread_ended()))
}

/// Waits on a thread of the caller's runtime until the work finishes or the caller is dropped, which keeps the clock
/// from auto-advancing.
async fn run_with_paused_clock(pool: &Runtime, work: Work) -> Result<AnyOutput> {
    let (sender, receiver) = channel();
    let working = NotifyOnDrop(sender.clone());
    let _waiting = NotifyOnDrop(sender);
    pool.spawn_blocking(move || {
        let result = work();
        // Ignore a failure to send the result, because the caller may have been cancelled.
        let _ = working.0.send(Some(result));
    });
    let result = tokio::task::spawn_blocking(move || receiver.recv().ok().flatten()).await;
    result.ok().flatten().unwrap_or_else(|| Err(thread_ended()))
}

fn thread_ended() -> Error {
    Error::Unavailable { what: "thread for files", reason: "it has ended".to_owned() }
}

/// Wakes the waiting receiver when dropped, including on panic or cancellation.
struct NotifyOnDrop(Sender<Option<Result<AnyOutput>>>);

impl Drop for NotifyOnDrop {
    fn drop(&mut self) {
        // The receiver is gone if it has been woken already.
        let _ = self.0.send(None);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Barrier};

    use super::*;

    #[tokio::test]
    async fn blocking_returns_result_or_error_on_panic() {
        assert_eq!(blocking(|| Ok(7)).await.unwrap(), 7);
        let broken = blocking::<()>(|| std::panic::resume_unwind(Box::new(()))).await;
        assert_eq!(broken.unwrap_err().to_string(), "thread for files is unavailable: it has ended");
    }

    #[test]
    fn hung_blocking_call_does_not_block_runtime_shutdown() {
        let (ended, has_ended) = channel();
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
            let (_never, never_ready) = channel::<()>();
            runtime.block_on(async {
                let stuck = blocking(move || Ok(never_ready.recv().is_ok()));
                tokio::time::timeout(Duration::from_millis(10), stuck).await.unwrap_err();
            });
            drop(runtime);
            ended.send(()).unwrap();
        });
        has_ended.recv_timeout(Duration::from_secs(60)).expect("the runtime's end waits for nobody");
    }

    #[tokio::test]
    async fn hung_blocking_calls_do_not_block_others() {
        const CALLS: usize = 40;
        let barrier = Arc::new(Barrier::new(CALLS));
        let calls = Vec::from_fn(CALLS, |_| {
            let barrier = Arc::clone(&barrier);
            blocking(move || Ok(barrier.wait().is_leader()))
        });

        let all = timeout(Duration::from_secs(60), futures::future::try_join_all(calls)).await;
        assert_eq!(all.unwrap().unwrap().len(), CALLS);
    }

    #[test]
    fn blocking_keep_alive_survives_a_thread_that_cannot_start() {
        let runtime = Builder::new_current_thread().thread_stack_size(1 << 62).build().unwrap();
        catch_unwind(AssertUnwindSafe(|| runtime.spawn_blocking(|| ()))).expect_err("tokio panics");
        wake_thread(runtime.handle());
    }
}
