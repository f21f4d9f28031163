//! The tasks without which controllers would silently stop working, such as informers.

use futures::FutureExt;
use kube_ctrl_informer::panics;
use std::panic::AssertUnwindSafe;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;

/// Spawns tasks and reports their panics, which a [`TaskTracker`] would hide.
#[derive(Clone, Debug, Default)]
pub(crate) struct CriticalTasks {
    panic: watch::Sender<Option<String>>,
}

impl CriticalTasks {
    pub(crate) fn spawn(&self, tracker: &TaskTracker, work: impl Future + Send + 'static) {
        let report = self.panic.clone();
        // Boxing keeps the task from holding the future twice.
        let work = Box::pin(work);
        tracker.spawn(async move {
            if let Err(panic) = AssertUnwindSafe(work).catch_unwind().await {
                report.send_replace(Some(panics::message(&*panic).to_owned()));
            }
        });
    }

    /// Waits for a task to panic, and returns the message.
    pub(crate) async fn panicked(&self) -> String {
        // Waiting on the channel cannot fail, since `self` owns the sender.
        let mut reports = self.panic.subscribe();
        reports.wait_for(Option::is_some).await.ok().and_then(|panic| panic.clone()).unwrap_or_default()
    }
}
