//! Waits for components during a start.

use kube_cluster_compose::{Failure, READY_TIMEOUT};
use tokio::sync::watch;

/// Waits until a component says that it is ready.
pub(crate) async fn until(mut ready: watch::Receiver<bool>) -> Result<(), Failure> {
    ready.wait_for(|ready| *ready).await.map(|_| ()).map_err(|_| "ended before it was ready".into())
}

/// Waits for a component, but only for [`READY_TIMEOUT`]: it goes on trying, and the rest of the machine starts.
pub(crate) async fn is_ready_in_time<E: Into<Failure>>(
    component: &str,
    ready: impl Future<Output = Result<(), E>>,
) -> Result<bool, Failure> {
    let Ok(outcome) = tokio::time::timeout(READY_TIMEOUT, ready).await else {
        tracing::warn!("{component} is not ready after {} s; the start continues", READY_TIMEOUT.as_secs());
        return Ok(false);
    };
    outcome.map(|()| true).map_err(Into::into)
}
