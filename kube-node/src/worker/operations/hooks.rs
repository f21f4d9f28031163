//! Runs the postStart lifecycle hook.

use std::{sync::Arc, time::Duration};

use k8s_openapi::api::core::v1::Container;

use super::PodSnapshot;
use crate::{
    Result, container::probe::ProbeTarget, pod::spec::PodContainer, seam::ContainerId, state::events::Level,
};

/// A postStart hook has no timeout in the API. This limit only ends a hook that is stuck permanently.
const POST_START_TIMEOUT: Duration = Duration::from_hours(24);

/// Returns the target for a container's probes and lifecycle hooks, which share their kinds of handlers.
pub(crate) fn probe_target(snapshot: &PodSnapshot, id: &ContainerId, container: Container) -> ProbeTarget {
    ProbeTarget {
        runtime: snapshot.context.runtime.clone(),
        id: id.clone(),
        container: Arc::new(container),
        ip: snapshot.ips().first().copied(),
    }
}

/// Runs the postStart hook, if there is one.
pub(super) async fn post_start(
    snapshot: &PodSnapshot,
    id: &ContainerId,
    container: &PodContainer,
) -> Result<()> {
    let hook = container.spec.lifecycle.as_ref().and_then(|lifecycle| lifecycle.post_start.as_ref());
    let Some(hook) = hook else { return Ok(()) };

    let target = probe_target(snapshot, id, container.spec.clone());
    match target.run_handler(hook, POST_START_TIMEOUT).await {
        Ok(None) => {}
        Ok(Some(warning)) => snapshot.warn("LifecycleHTTPFallback", warning),
        Err(error) => {
            let message = "PostStartHook failed".to_owned();
            snapshot.container_event(container.name(), Level::Warning, "FailedPostStartHook", message);
            return Err(error);
        }
    }
    Ok(())
}
