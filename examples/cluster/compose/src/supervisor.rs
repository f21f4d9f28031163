//! Runs components as tasks, and stops all of them when one fails.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::{Error, Failure, Result};

/// How long components may take to end. One may hang on an API server without a quorum.
const GRACE_PERIOD: Duration = Duration::from_secs(15);

/// The tasks of a cluster or a node. The first error or panic starts the shutdown of all. Clones share the tasks.
#[derive(Clone, Debug, Default)]
pub struct Supervisor {
    tasks: TaskTracker,
    shutdown: CancellationToken,
    /// Cancelled when the grace period is over.
    abort: CancellationToken,
    first_error: Arc<Mutex<Option<Error>>>,
}

impl Supervisor {
    /// A supervisor that also shuts down when `parent` is cancelled.
    pub fn new(parent: &CancellationToken) -> Self {
        Self { shutdown: parent.child_token(), ..Self::default() }
    }

    /// The token that tells components to end.
    pub fn shutdown(&self) -> CancellationToken {
        self.shutdown.clone()
    }

    /// Runs a component that ends by itself at the [shutdown](Self::shutdown).
    pub fn spawn<E: Into<Failure>>(
        &self,
        component: &'static str,
        work: impl Future<Output = Result<(), E>> + Send + 'static,
    ) {
        self.spawn_boxed(component, work.map(|ended| ended.map_err(Into::into)).boxed());
    }

    /// [`spawn`](Self::spawn) for a component that returns no error.
    pub fn spawn_infallible(&self, component: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(component, work.map(Ok).boxed());
    }

    /// Runs work that is dropped at the shutdown.
    pub fn spawn_until_shutdown(
        &self,
        component: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) {
        self.spawn_infallible(component, self.shutdown().run_until_cancelled_owned(work).map(drop));
    }

    fn spawn_boxed(&self, component: &'static str, work: BoxFuture<'static, Result<(), Failure>>) {
        let this = self.clone();
        self.tasks.spawn(async move {
            let mut task = tokio::spawn(work);
            let Some(ended) = this.abort.run_until_cancelled(&mut task).await else {
                tracing::warn!(component, "shutdown timed out, aborting");
                task.abort();
                return drop(task.await);
            };
            if let Err(source) = ended.unwrap_or_else(|panic| Err(panic.into())) {
                this.first_error.lock().get_or_insert(Error::Component { component, source });
                this.shutdown.cancel();
            }
        });
    }

    /// Waits for the shutdown, and then for every component. Those that take more than 15 seconds are aborted.
    ///
    /// # Errors
    /// That of the first component that failed, for the first caller.
    pub async fn wait(&self) -> Result<()> {
        self.shutdown.cancelled().await;
        self.tasks.close();
        if tokio::time::timeout(GRACE_PERIOD, self.tasks.wait()).await.is_err() {
            self.abort.cancel();
            self.tasks.wait().await;
        }
        self.first_error.lock().take().map_or(Ok(()), Err)
    }

    /// Starts the shutdown, and [waits](Self::wait).
    ///
    /// # Errors
    /// That of a component that has failed.
    pub async fn stop(&self) -> Result<()> {
        self.shutdown.cancel();
        self.wait().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn failure_stops_the_others_and_aborts_one_that_hangs() {
        let (parent, held) = (CancellationToken::new(), Arc::new(()));
        let (supervisor, hanging) = (Supervisor::new(&parent), held.clone());
        supervisor.spawn_infallible("hangs", std::future::pending().map(move |()| drop(hanging)));
        supervisor.spawn("fails", async { Err("broken") });
        let ended = tokio::time::timeout(2 * GRACE_PERIOD, supervisor.wait()).await.unwrap();
        assert_eq!(ended.unwrap_err().to_string(), "fails: broken");
        assert!(Arc::strong_count(&held) == 1 && !parent.is_cancelled());
    }
}
