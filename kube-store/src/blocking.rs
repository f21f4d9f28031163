//! Runs blocking work off the async runtime. tokio's `spawn_blocking` panics when it needs a thread and none can start.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::oneshot;

use crate::{Error, Result};

type Job = Box<dyn FnOnce() + Send>;

/// A thread that runs jobs in order, and ends once it is dropped and has none left.
#[derive(Debug)]
pub(crate) enum BlockingThread {
    Own(mpsc::Sender<Job>),
    /// tokio's blocking pool, for a current-thread runtime, whose paused clock waits for no other thread.
    Pool,
}

impl BlockingThread {
    /// Returns [`Error::Unavailable`] if no thread can start.
    pub(crate) fn start() -> Result<Self> {
        if Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::CurrentThread)
        {
            return Ok(Self::Pool);
        }

        let (sender, jobs) = mpsc::channel::<Job>();
        let serve = move || {
            for job in jobs {
                job();
            }
        };
        match std::thread::Builder::new().name("kube-store-io".into()).spawn(serve) {
            Ok(_) => Ok(Self::Own(sender)),
            Err(error) => Err(Error::Unavailable { reason: format!("failed to start a thread: {error}") }),
        }
    }

    /// Starts `work` without waiting for it.
    pub(crate) fn spawn(&self, work: impl FnOnce() + Send + 'static) {
        match self {
            Self::Own(jobs) => {
                let job: Job = Box::new(move || {
                    // The panic hook has reported a panic, and the later jobs still need the thread.
                    let _ = catch_unwind(AssertUnwindSafe(work));
                });
                // Sending cannot fail: the thread survives every job, so it outlives this sender.
                let _ = jobs.send(job);
            }
            Self::Pool => {
                tokio::task::spawn_blocking(work);
            }
        }
    }

    /// Returns the result of `work`, or an error if it panics.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        let (sender, result) = oneshot::channel();
        self.spawn(move || {
            // The caller may have been cancelled.
            let _ = sender.send(work());
        });
        // A panic in `work` drops the sender.
        result.await.map_err(|_| Error::closed())
    }
}

/// Runs one piece of blocking work.
pub(crate) async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    BlockingThread::start()?.run(work).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn blocking_jobs_need_no_further_thread_even_after_a_panic() {
        let thread = BlockingThread::start().unwrap();
        let id = || std::thread::current().id();
        let first = thread.run(id).await.unwrap();

        thread.run::<()>(|| panic!("injected")).await.unwrap_err();
        assert_eq!(thread.run(id).await.unwrap(), first);
    }
}
