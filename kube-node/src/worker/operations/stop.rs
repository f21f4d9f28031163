//! Stops and removes one container, and records the events for that.

use std::time::Duration;

use tokio::time::Instant;

use super::{PodSnapshot, probe_target};
use crate::{
    Result,
    container::{interruption, probe::ProbeTarget, stop},
    seam::ContainerId,
    state::events::Level,
};

/// Whether stopping a container begins with [`pre_stop`].
pub(super) enum PreStop {
    /// `message` is the text of the `Killing` event.
    Run {
        message: String,
    },
    Skip,
}

/// Records the `Killing` event for a container and runs its preStop hook. A failure is recorded as an event
/// and does not prevent the container from being stopped.
pub(super) async fn pre_stop(
    snapshot: &PodSnapshot,
    id: &ContainerId,
    name: &str,
    grace: Duration,
    message: String,
) {
    snapshot.container_event(name, Level::Normal, "Killing", message);

    match stop::run_pre_stop_hook(&target(snapshot, id, name), grace).await {
        Ok(None) => {}
        Ok(Some(warning)) => snapshot.warn("LifecycleHTTPFallback", warning),
        // As upstream, the event omits the error. That holds the hook's output, which may contain secrets.
        Err(_) => {
            let message = "PreStopHook failed".to_owned();
            snapshot.container_event(name, Level::Warning, "FailedPreStopHook", message);
        }
    }
}

/// Stops a container. The time that its preStop hook takes counts towards `grace`.
pub(super) async fn stop(
    snapshot: &PodSnapshot,
    id: &ContainerId,
    name: &str,
    grace: Duration,
    hook: PreStop,
) -> Result<()> {
    let start = Instant::now();

    // Without this record, a container that exits cleanly for a node shutdown would count as completed.
    if let Some(container) = snapshot.interrupted.iter().find(|container| container.id == *id) {
        interruption::record(container).await;
    }
    if let PreStop::Run { message } = hook {
        pre_stop(snapshot, id, name, grace, message).await;
    }
    stop::signal(&target(snapshot, id, name), start, grace, &snapshot.context.metrics).await
}

pub(super) async fn remove(snapshot: &PodSnapshot, id: &ContainerId) -> Result<()> {
    let context = &snapshot.context;
    context.metrics.instrument_operation("remove_container", context.runtime.remove_container(id)).await
}

/// A container that is not in the pod's spec has no hook, and its image's stop signal.
fn target(snapshot: &PodSnapshot, id: &ContainerId, name: &str) -> ProbeTarget {
    let spec = snapshot.container(name).map(|container| container.spec.clone());
    probe_target(snapshot, id, spec.unwrap_or_default())
}
