//! Runs the postStart and preStop lifecycle hooks.

use std::{sync::Arc, time::Duration};

use k8s_openapi::api::core::v1::LifecycleHandler;

use super::PodSnapshot;
use crate::{
    Error, Result, container::probe::ProbeTarget, pod::spec::PodContainer, seam::ContainerId,
    state::events::Level,
};

/// A postStart hook has no timeout in the API. This limit only ends a hook that is stuck permanently.
const POST_START_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

pub(crate) fn probe_target(
    snapshot: &PodSnapshot,
    id: &ContainerId,
    container: &PodContainer,
) -> ProbeTarget {
    ProbeTarget {
        runtime: snapshot.context.runtime.clone(),
        id: id.clone(),
        container: Arc::new(container.spec.clone()),
        ip: snapshot.ips().first().copied(),
    }
}

/// Runs the postStart hook, if there is one.
pub(super) async fn post_start(
    snapshot: &PodSnapshot,
    id: &ContainerId,
    container: &PodContainer,
) -> Result<()> {
    let Some(hook) = container.spec.lifecycle.as_ref().and_then(|l| l.post_start.as_ref()) else {
        return Ok(());
    };
    let result = run(snapshot, id, container, hook, POST_START_TIMEOUT).await;
    if result.is_err() {
        let name = Some(container.name());
        snapshot.context.events.pod(
            &snapshot.pod,
            name,
            Level::Warning,
            "FailedPostStartHook",
            "PostStartHook failed".to_owned(),
        );
    }
    result
}

/// Runs the preStop hook, if there is one, for at most `grace`. A failure is recorded as an event and does
/// not prevent the container from being stopped.
pub(super) async fn pre_stop(
    snapshot: &PodSnapshot,
    id: &ContainerId,
    container: &PodContainer,
    grace: Duration,
) {
    let Some(hook) = container.spec.lifecycle.as_ref().and_then(|l| l.pre_stop.as_ref()) else { return };
    if grace.is_zero() {
        return;
    }
    // A sleep or a request that outlasts the grace period has not failed.
    if !matches!(run(snapshot, id, container, hook, grace).await, Ok(()) | Err(Error::Deadline(_))) {
        let name = Some(container.name());
        snapshot.context.events.pod(
            &snapshot.pod,
            name,
            Level::Warning,
            "FailedPreStopHook",
            "PreStopHook failed".to_owned(),
        );
    }
}

async fn run(
    snapshot: &PodSnapshot,
    id: &ContainerId,
    container: &PodContainer,
    hook: &LifecycleHandler,
    timeout: Duration,
) -> Result<()> {
    if let Some(warning) = probe_target(snapshot, id, container).run_handler(hook, timeout).await? {
        snapshot.warn("LifecycleHTTPFallback", warning);
    }
    Ok(())
}
