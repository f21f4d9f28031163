//! A thread for blocking netlink requests.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{SendError, Sender, channel};

use parking_lot::Mutex;
use tokio::sync::oneshot;

type Job = Box<dyn FnOnce() + Send>;

/// Runs jobs in order on one thread, which starts with the first job and ends when this value is dropped.
///
/// `spawn_blocking` panics if no thread can start, and its pool may be busy with a tenant's work.
#[derive(Debug, Default)]
pub(super) struct WorkerThread(Mutex<Option<Sender<Job>>>);

impl WorkerThread {
    /// Returns `None` if `work` panics.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let (done, result) = oneshot::channel();
        let job = Box::new(move || {
            let output = catch_unwind(AssertUnwindSafe(work)).ok();
            // The caller may have been cancelled meanwhile.
            let _ = done.send(output);
        });
        self.submit(job, start_thread);
        result.await.ok()?
    }

    /// Without a thread, the caller runs the job: blocking it does less harm than rules that stay outdated.
    fn submit(&self, job: Job, start: fn() -> Option<Sender<Job>>) {
        let mut sender = self.0.lock();
        if sender.is_none() {
            *sender = start();
        }
        let Some(jobs) = sender.as_ref() else { return job() };
        if let Err(SendError(job)) = jobs.send(job) {
            *sender = None;
            job();
        }
    }
}

fn start_thread() -> Option<Sender<Job>> {
    let (sender, jobs) = channel::<Job>();
    let started = std::thread::Builder::new().name("nftables".into()).spawn(move || {
        for job in jobs {
            job();
        }
    });
    if let Err(error) = started {
        tracing::debug!(%error, "failed to start a thread for nftables, trying again with the next change");
        return None;
    }
    Some(sender)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn nftables_job_runs_while_no_thread_can_start_and_after_a_panic() {
        let worker = WorkerThread::default();
        let (done, mut result) = oneshot::channel();
        worker.submit(Box::new(move || _ = done.send(7)), || None);
        assert_eq!(result.try_recv(), Ok(7));

        assert_eq!(worker.run(|| -> u8 { panic!("expected") }).await, None);
        let name = worker.run(|| std::thread::current().name().map(str::to_owned)).await;
        assert_eq!(name.flatten().as_deref(), Some("nftables"));
    }
}
