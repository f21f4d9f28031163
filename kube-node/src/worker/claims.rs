//! Prepares a pod's ResourceClaims before it starts, and unprepares them after it terminates.

use std::time::Duration;

use super::ops::Subject;
use crate::{
    Error, Result,
    pod::spec::{PodContainer, pod_ref},
    seam::ContainerConfig,
};

/// The first pause after a failure to take devices back, which doubles, and the longest.
const FIRST: Duration = Duration::from_secs(2);
const LONGEST: Duration = Duration::from_secs(60);

/// Makes ready what the pod claims.
pub(super) async fn prepare(subject: &Subject) -> Result<()> {
    let prepared = subject.context.claims.prepare(&subject.pod).await;
    if let Err(error) = &prepared {
        let text = format!("Failed to prepare dynamic resources: {error}");
        subject.warn("FailedPrepareDynamicResources", text);
    }
    prepared
}

/// Takes back what the pod has had. Returns when that is done: whoever hears that the pod is over may give its devices to others.
pub(super) async fn release(subject: &Subject) {
    let (uid, mut pause) = (pod_ref(&subject.pod).uid, FIRST);
    while let Err(error) = subject.context.claims.release(&uid).await {
        subject.warn("FailedKillPod", format!("error killing pod: unprepare dynamic resources: {error}"));
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(LONGEST);
    }
}

/// Adds the devices that a container claims to those that it has.
pub(super) async fn grant(
    subject: &Subject,
    container: &PodContainer,
    config: &mut ContainerConfig,
) -> Result<()> {
    let context = &subject.context;
    let mut devices = context.claims.devices(&subject.pod, &container.spec);
    if devices.as_ref().is_err_and(Error::is_not_found) {
        // An agent that knew nothing of claims has made the sandbox.
        prepare(subject).await?;
        devices = context.claims.devices(&subject.pod, &container.spec);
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
