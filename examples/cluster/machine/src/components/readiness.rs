//! Waits for components to become ready during startup.

use kube_cluster_compose::{Failure, READY_TIMEOUT};
use tokio::sync::watch;

/// Waits until a component reports that it is ready.
pub(crate) async fn wait_until_ready(mut ready: watch::Receiver<bool>) -> Result<(), Failure> {
    ready.wait_for(|ready| *ready).await.map(|_| ()).map_err(|_| "ended before it was ready".into())
}

/// Waits up to [`READY_TIMEOUT`] for a component. On timeout returns `false`: the component keeps retrying
/// while startup continues.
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
