//! Runs filesystem calls that may block for a long time, or forever.

use std::any::Any;
use std::fs::Metadata;
use std::path::Path;
use std::sync::{
    LazyLock,
    mpsc::{Sender, channel},
};

use tokio::runtime::{Builder, Runtime};

use crate::{Error, Result};

/// The limit of threads, far above normal use because each call on a hung disk occupies one.
const MAX_THREADS: usize = 4096;

/// A runtime that serves only as a thread pool, since starting one pod takes a dozen calls. It is never dropped.
static POOL: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
    Builder::new_current_thread().thread_name("volumes").max_blocking_threads(MAX_THREADS).build()
});

type AnyOutput = Box<dyn Any + Send>;

/// Runs `work` on a detached thread. The thread is never joined, so a hung disk blocks neither a caller that
/// cancels nor process exit.
///
/// The caller's runtime cannot run the work, because its shutdown waits for its threads. It only waits
/// here until the work finishes or the caller is dropped, which keeps a paused tokio clock from
/// auto-advancing.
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

/// Takes a trait object, so that the channel and the two tasks are compiled once instead of once per caller.
async fn run(work: Box<dyn FnOnce() -> Result<AnyOutput> + Send>) -> Result<AnyOutput> {
    let (sender, receiver) = channel();
    let working = NotifyOnDrop(sender.clone());
    let _waiting = NotifyOnDrop(sender);
    let pool = POOL
        .as_ref()
        .map_err(|error| Error::Unavailable { what: "thread for files", reason: error.to_string() })?;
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
        let _ = self.0.send(None);
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc::channel, time::Duration};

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
}
