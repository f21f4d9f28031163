//! Stops one container.

use std::time::Duration;

use super::{PodSnapshot, hooks};
use crate::{Error, Result, seam::ContainerId, state::events::Level};

/// Records the `Killing` event for a container and runs its preStop hook.
pub(super) async fn pre_stop(
    snapshot: &PodSnapshot,
    id: &ContainerId,
    name: &str,
    grace: Duration,
    message: String,
) {
    snapshot.context.events.pod(&snapshot.pod, Some(name), Level::Normal, "Killing", message);
    if let Some(container) = snapshot.container(name) {
        hooks::pre_stop(snapshot, id, container, grace).await;
    }
}

pub(super) async fn stop(
    snapshot: &PodSnapshot,
    id: &ContainerId,
    name: &str,
    grace: Duration,
    message: String,
    run_hooks: bool,
) -> Result<()> {
    let context = &snapshot.context;
    let start = tokio::time::Instant::now();
    let container = snapshot.container(name);
    if run_hooks {
        pre_stop(snapshot, id, name, grace, message).await;
    }

    // The container gets a minimum grace period even if its preStop hook used up the pod's grace period.
    let min_grace = if grace.is_zero() { grace } else { Duration::from_secs(2).min(grace) };
    let remaining = grace.saturating_sub(start.elapsed()).max(min_grace);
    let signal = container.and_then(|c| c.spec.lifecycle.as_ref()).and_then(|l| l.stop_signal.clone());
    match context
        .metrics
        .instrument_operation(
            "stop_container",
            context.runtime.stop_container(id, remaining, signal.as_deref()),
        )
        .await
    {
        Err(Error::NotFound { .. }) => Ok(()),
        other => other,
    }
}
