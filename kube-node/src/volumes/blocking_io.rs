//! Runs filesystem calls that may block for a long time, or forever.

use std::sync::mpsc::{Sender, channel};

use crate::{Error, Result};

/// Runs `work` on a detached thread. The thread is never joined, so a hung disk blocks neither a caller that
/// cancels nor process exit.
///
/// `spawn_blocking` cannot run the work itself, because runtime shutdown waits for its threads. It only waits
/// here until the work finishes or the caller is dropped, which keeps a paused tokio clock from
/// auto-advancing.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let (sender, receiver) = channel();
    let (working, _waiting) = (NotifyOnDrop(sender.clone()), NotifyOnDrop(sender));
    let thread = std::thread::Builder::new().name("volumes".to_owned());
    let started = thread.spawn(move || {
        let result = work();
        // Ignore a failure to send the result, because the caller may have been cancelled.
        let _ = working.0.send(Some(result));
    });
    started.map_err(Error::io("start a thread"))?;
    let result = tokio::task::spawn_blocking(move || receiver.recv().ok().flatten()).await;
    let broken = || Error::Unavailable { what: "thread for files", reason: "it has ended".to_owned() };
    result.ok().flatten().unwrap_or_else(|| Err(broken()))
}

/// Wakes the waiting receiver when dropped, including on panic or cancellation.
struct NotifyOnDrop<T>(Sender<Option<T>>);

impl<T> Drop for NotifyOnDrop<T> {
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
