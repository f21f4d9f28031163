//! Prepares a pod's ResourceClaims before it starts, and unprepares them after it terminates.

use std::time::Duration;

use super::PodSnapshot;
use crate::{
    Error, Result,
    pod::{names, spec::PodContainer, uid::uid_of},
    seam::ContainerConfig,
};

/// The initial and the maximum delay of the exponential backoff after a failure to unprepare claims.
const INITIAL_BACKOFF: Duration = Duration::from_secs(2);
const MAX_BACKOFF: Duration = Duration::from_secs(60);

/// Prepares the pod's ResourceClaims, and records an event on failure.
pub(super) async fn prepare(snapshot: &PodSnapshot) -> Result<()> {
    let result = snapshot.context.claims.prepare(&snapshot.pod).await;
    if let Err(error) = &result {
        let message = format!("Failed to prepare dynamic resources: {error}");
        snapshot.warn("FailedPrepareDynamicResources", message);
    }
    result
}

/// Unprepares the pod's ResourceClaims, retrying until it succeeds. This must finish before the pod is
/// reported as terminated, because its devices may then be reallocated.
pub(super) async fn unprepare(snapshot: &PodSnapshot) {
    let mut delay = INITIAL_BACKOFF;
    while let Err(error) = snapshot.context.claims.unprepare(uid_of(&snapshot.pod)).await {
        snapshot.warn("FailedKillPod", format!("error killing pod: unprepare dynamic resources: {error}"));
        tokio::time::sleep(delay).await;
        delay = (delay * 2).min(MAX_BACKOFF);
    }
}

/// Adds the CDI devices of a container's ResourceClaims to its configuration. Fails if the container has CDI
/// devices from any source, and the runtime does not support them.
pub(super) async fn add_cdi_devices(
    snapshot: &PodSnapshot,
    container: &PodContainer,
    config: &mut ContainerConfig,
) -> Result<()> {
    let context = &snapshot.context;
    let mut devices = context.claims.cdi_devices(&snapshot.pod, &container.spec);
    if devices.as_ref().is_err_and(Error::is_not_found) {
        // The pod's ResourceClaims are not prepared yet, because an older kubelet without DRA support created
        // its sandbox.
        prepare(snapshot).await?;
        devices = context.claims.cdi_devices(&snapshot.pod, &container.spec);
    }

    for name in devices? {
        if !config.cdi_devices.contains(&name) {
            config.cdi_devices.push(name);
        }
    }
    if config.cdi_devices.is_empty() {
        return Ok(());
    }

    let handler =
        snapshot.sandbox.as_ref().and_then(|sandbox| sandbox.annotations.get(names::RUNTIME_HANDLER));
    let capabilities = context.runtime.capabilities(handler.map_or("", String::as_str)).await?;
    if !capabilities.cdi_devices {
        let names = config.cdi_devices.join(", ");
        return Err(Error::Invalid(format!("CDI devices {names}: not supported by the container runtime")));
    }
    Ok(())
}
