//! Notices when a task that keeps the server's state up to date has panicked.

use std::panic::AssertUnwindSafe;

use futures::FutureExt;
use kube_api_schema::error::Error;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Spawns a server's long-running tasks, and holds the name of one that has panicked.
#[derive(Debug, Default)]
pub(crate) struct BackgroundTasks(watch::Sender<Option<&'static str>>);

impl BackgroundTasks {
    /// Spawns a task, which returns on its own when the server stops.
    pub(crate) fn spawn(&self, name: &'static str, work: impl Future + Send + 'static) {
        let failed = self.0.clone();
        tokio::spawn(async move {
            if AssertUnwindSafe(work).catch_unwind().await.is_err() {
                report(&failed, name);
            }
        });
    }

    /// Supervises the tasks of a component that was started before the server. `failure` resolves if one has panicked.
    pub(crate) fn supervise(
        &self,
        name: &'static str,
        stop: &CancellationToken,
        failure: impl Future<Output = ()> + Send + 'static,
    ) {
        let failed = self.0.clone();
        tokio::spawn(stop.clone().run_until_cancelled_owned(async move {
            failure.await;
            report(&failed, name);
        }));
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.0.borrow().is_some()
    }

    /// Resolves when a task has panicked, and never if the server stops without that.
    pub(crate) fn failure(&self) -> impl Future<Output = Error> + Send + use<> {
        let mut failed = self.0.subscribe();
        async move {
            let name = failed.wait_for(Option::is_some).await.ok().and_then(|name| *name);
            match name {
                Some(name) => Error::internal(format!("the background task {name:?} has panicked")),
                None => std::future::pending().await,
            }
        }
    }
}

fn report(failed: &watch::Sender<Option<&'static str>>, name: &'static str) {
    tracing::error!(task = name, "a background task has panicked, so the API server must restart");
    failed.send_replace(Some(name));
}
