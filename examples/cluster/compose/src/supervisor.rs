//! Runs components as tasks, and stops all of them when one fails.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::{BackgroundRuntime, Error, Failure, Result};

/// The time that components get to exit on shutdown. A component may hang on an API server that has lost quorum.
const GRACE_PERIOD: Duration = Duration::from_secs(15);

/// Supervises the tasks of a cluster or node. The first error or panic shuts down all tasks. Clones share the
/// same tasks.
///
/// ```
/// # use kube_cluster_compose as kube_cluster;
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), kube_cluster::Failure> {
/// use kube_cluster::TaskSupervisor;
/// use tokio_util::sync::CancellationToken;
///
/// let supervisor = TaskSupervisor::new(&CancellationToken::new());
/// supervisor.spawn_until_shutdown("dashboard", std::future::pending());
/// supervisor.spawn("billing", async { Err("no database") });
///
/// assert_eq!(supervisor.wait().await.unwrap_err().to_string(), "billing: no database");
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default)]
pub struct TaskSupervisor {
    tasks: TaskTracker,
    shutdown: CancellationToken,
    /// Cancelled when the shutdown grace period expires, which aborts the remaining tasks.
    abort: CancellationToken,
    first_error: Arc<Mutex<Option<Error>>>,
    background: Option<Arc<BackgroundRuntime>>,
}

impl TaskSupervisor {
    /// Creates a supervisor that also shuts down when `parent` is cancelled.
    pub fn new(parent: &CancellationToken) -> Self {
        Self { shutdown: parent.child_token(), ..Self::default() }
    }

    /// Returns a supervisor for tasks that may stop before this one's do, and that run on the same threads.
    pub(crate) fn child(&self) -> Self {
        Self {
            background: self.background.clone(),
            abort: self.abort.child_token(),
            ..Self::new(&self.shutdown)
        }
    }

    /// Returns a supervisor of the same tasks that runs the controllers and the scheduler on `runtime`.
    #[doc(hidden)]
    #[must_use]
    pub fn with_background_runtime(&self, runtime: BackgroundRuntime) -> Self {
        Self { background: Some(Arc::new(runtime)), ..self.clone() }
    }

    /// Returns the token that signals components to shut down.
    pub fn shutdown(&self) -> CancellationToken {
        self.shutdown.clone()
    }

    /// Spawns a component that exits on its own when the [shutdown](Self::shutdown) token is cancelled.
    pub fn spawn<E: Into<Failure>>(
        &self,
        component: &'static str,
        work: impl Future<Output = Result<(), E>> + Send + 'static,
    ) {
        self.spawn_boxed(component, work.map(|result| result.map_err(Into::into)).boxed(), None);
    }

    /// Like [`spawn`](Self::spawn), but on the background runtime if there is one.
    pub(crate) fn spawn_background(
        &self,
        component: &'static str,
        work: impl Future<Output = Result<(), Failure>> + Send + 'static,
    ) {
        self.spawn_boxed(component, work.boxed(), self.background.clone());
    }

    /// Like [`spawn`](Self::spawn), for a component that cannot fail.
    pub fn spawn_infallible(&self, component: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(component, work.map(Ok).boxed(), None);
    }

    /// Spawns a future that is dropped on shutdown.
    pub fn spawn_until_shutdown(
        &self,
        component: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) {
        self.spawn_infallible(component, self.shutdown().run_until_cancelled_owned(work).map(drop));
    }

    fn spawn_boxed(
        &self,
        component: &'static str,
        work: BoxFuture<'static, Result<(), Failure>>,
        runtime: Option<Arc<BackgroundRuntime>>,
    ) {
        let this = self.clone();
        self.tasks.spawn(async move {
            // This task keeps the runtime alive until the component has exited.
            let mut task = match &runtime {
                Some(runtime) => runtime.handle().spawn(work),
                None => tokio::spawn(work),
            };
            let Some(joined) = this.abort.run_until_cancelled(&mut task).await else {
                tracing::warn!(component, "a component did not stop in time, so it is aborted");
                task.abort();
                // The wait ensures that the component has released what it holds. Its outcome is the cancellation.
                let _ = task.await;
                return;
            };

            let result = joined.unwrap_or_else(|panic| Err(panic.into()));
            if let Err(source) = result {
                this.first_error.lock().get_or_insert(Error::Component { component, source });
                this.shutdown.cancel();
            }
        });
    }

    /// Returns a copy of the first error, unless [`wait`](Self::wait) has taken it.
    #[cfg(any(feature = "testing", feature = "test-cluster"))]
    pub(crate) fn failure(&self) -> Option<Error> {
        match self.first_error.lock().as_ref()? {
            Error::Component { component, source } => {
                Some(Error::for_component(component)(source.to_string()))
            }
            _ => None,
        }
    }

    /// Waits for shutdown, and then for every component to exit. Aborts components that take more than 15 seconds.
    ///
    /// # Errors
    /// Returns the error of the first component that failed. Only the first caller receives it.
    pub async fn wait(&self) -> Result<()> {
        self.shutdown.cancelled().await;
        self.tasks.close();
        if tokio::time::timeout(GRACE_PERIOD, self.tasks.wait()).await.is_err() {
            self.abort.cancel();
            self.tasks.wait().await;
        }

        match self.first_error.lock().take() {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// Like [`stop`](Self::stop), without a grace period.
    pub(crate) async fn abort(&self) -> Result<()> {
        self.abort.cancel();
        self.stop().await
    }

    /// Triggers shutdown, and [waits](Self::wait) for all components to exit.
    ///
    /// # Errors
    /// Returns the error of a component that has failed.
    pub async fn stop(&self) -> Result<()> {
        self.shutdown.cancel();
        self.wait().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn supervisor_stops_on_failure_and_aborts_hung_task() {
        let parent = CancellationToken::new();
        let held = Arc::new(());
        let supervisor = TaskSupervisor::new(&parent);
        let hanging = held.clone();
        supervisor.spawn_infallible("hangs", std::future::pending().map(move |()| drop(hanging)));
        supervisor.spawn("fails", async { Err("broken") });
        let result = tokio::time::timeout(2 * GRACE_PERIOD, supervisor.wait()).await.unwrap();
        assert_eq!(result.unwrap_err().to_string(), "fails: broken");
        assert!(Arc::strong_count(&held) == 1 && !parent.is_cancelled());
    }

    #[tokio::test]
    async fn busy_background_component_does_not_block_other_tasks() {
        let supervisor = TaskSupervisor::default();
        let (release, released) = std::sync::mpsc::channel();
        let runtime = BackgroundRuntime::start("test", || {}).unwrap();
        supervisor.with_background_runtime(runtime).spawn_background("busy", async move {
            released.recv_timeout(Duration::from_secs(60))?;
            Err(format!("ran on {}", std::thread::current().name().unwrap_or_default()).into())
        });
        supervisor.spawn("other", async move { release.send(()) });
        assert_eq!(supervisor.wait().await.unwrap_err().to_string(), "busy: ran on test");
    }
}
