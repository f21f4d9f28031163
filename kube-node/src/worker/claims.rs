//! Prepares a pod's ResourceClaims before it starts, and unprepares them after it terminates.

use std::time::Duration;

use super::ops::PodSnapshot;
use crate::{
    Error, Result,
    pod::spec::{PodContainer, pod_ref},
    seam::ContainerConfig,
};

/// The initial and the maximum delay of the exponential backoff after a failure to unprepare claims.
const INITIAL_BACKOFF: Duration = Duration::from_secs(2);
const MAX_BACKOFF: Duration = Duration::from_secs(60);

/// Prepares the pod's ResourceClaims, and records an event on failure.
pub(super) async fn prepare(subject: &PodSnapshot) -> Result<()> {
    let prepared = subject.context.claims.prepare(&subject.pod).await;
    if let Err(error) = &prepared {
        let text = format!("Failed to prepare dynamic resources: {error}");
        subject.warn("FailedPrepareDynamicResources", text);
    }
    prepared
}

/// Unprepares the pod's ResourceClaims, retrying until it succeeds. This must finish before the pod is
/// reported as terminated, because its devices may then be reallocated.
pub(super) async fn unprepare(subject: &PodSnapshot) {
    let uid = pod_ref(&subject.pod).uid;
    let mut delay = INITIAL_BACKOFF;
    while let Err(error) = subject.context.claims.unprepare(&uid).await {
        subject.warn("FailedKillPod", format!("error killing pod: unprepare dynamic resources: {error}"));
        tokio::time::sleep(delay).await;
        delay = (delay * 2).min(MAX_BACKOFF);
    }
}

/// Adds the CDI devices of a container's ResourceClaims to its configuration.
pub(super) async fn add_cdi_devices(
    subject: &PodSnapshot,
    container: &PodContainer,
    config: &mut ContainerConfig,
) -> Result<()> {
    let context = &subject.context;
    let mut devices = context.claims.cdi_devices(&subject.pod, &container.spec);
    if devices.as_ref().is_err_and(Error::is_not_found) {
        // The pod's ResourceClaims are not prepared yet, because an older kubelet without DRA support created
        // its sandbox.
        prepare(subject).await?;
        devices = context.claims.cdi_devices(&subject.pod, &container.spec);
    }
    for name in devices? {
        if !config.cdi_devices.contains(&name) {
            config.cdi_devices.push(name);
        }
    }
    if config.cdi_devices.is_empty() || context.runtime.knows_cdi() {
        return Ok(());
    }
    let names = config.cdi_devices.join(", ");
    Err(Error::Invalid(format!("CDI devices {names}: not supported by the container runtime")))
}
