//! Stops one container, and records the events for that.

use std::time::Duration;

use tokio::time::Instant;

use super::{PodSnapshot, probe_target};
use crate::{
    Result,
    container::{interruption, probe::ProbeTarget, stop},
    seam::ContainerId,
    state::events::Level,
};

/// Records the `Killing` event for a container and runs its preStop hook. A failure is recorded as an event
/// and does not prevent the container from being stopped.
pub(super) async fn pre_stop(
    snapshot: &PodSnapshot,
    id: &ContainerId,
    name: &str,
    grace: Duration,
    message: String,
) {
    let emit = |level, reason, message| {
        snapshot.context.events.pod(&snapshot.pod, Some(name), level, reason, message)
    };
    emit(Level::Normal, "Killing", message);

    match stop::run_pre_stop_hook(&target(snapshot, id, name), grace).await {
        Ok(None) => {}
        Ok(Some(warning)) => snapshot.warn("LifecycleHTTPFallback", warning),
        Err(_) => emit(Level::Warning, "FailedPreStopHook", "PreStopHook failed".to_owned()),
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
    let start = Instant::now();
    if let Some(container) = snapshot.interrupted.iter().find(|container| container.id == *id) {
        interruption::record(container).await;
    }
    if run_hooks {
        pre_stop(snapshot, id, name, grace, message).await;
    }
    stop::signal(&target(snapshot, id, name), start, grace, &snapshot.context.metrics).await
}

/// A container that is not in the pod's spec has no hook, and its image's stop signal.
fn target(snapshot: &PodSnapshot, id: &ContainerId, name: &str) -> ProbeTarget {
    let spec = snapshot.container(name).map(|container| container.spec.clone());
    probe_target(snapshot, id, spec.unwrap_or_default())
}
