//! Runs the postStart lifecycle hook.

use std::{sync::Arc, time::Duration};

use k8s_openapi::api::core::v1::Container;

use super::PodSnapshot;
use crate::{
    Result, container::probe::ProbeTarget, pod::spec::PodContainer, seam::ContainerId, state::events::Level,
};

/// A postStart hook has no timeout in the API. This limit only ends a hook that is stuck permanently.
const POST_START_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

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
    let Some(hook) = container.spec.lifecycle.as_ref().and_then(|l| l.post_start.as_ref()) else {
        return Ok(());
    };
    let target = probe_target(snapshot, id, container.spec.clone());
    let result = target.run_handler(hook, POST_START_TIMEOUT).await;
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
    if let Some(warning) = result? {
        snapshot.warn("LifecycleHTTPFallback", warning);
    }
    Ok(())
}
