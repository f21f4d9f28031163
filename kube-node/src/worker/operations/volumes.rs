//! Mounts and unmounts a pod's volumes.

use super::PodSnapshot;
use crate::{
    Error, Result,
    container::instance_files,
    pod::spec::pod_ref,
    storage::volumes::{MountError, MountedVolumes},
};

pub(super) async fn mount(snapshot: &PodSnapshot) -> Result<MountedVolumes, MountError> {
    let fields = snapshot.context.fields(snapshot.ips());
    // Record that this kubelet owns the pod's directories before any of its files are written.
    let mounted = match snapshot.context.ownership.claim([pod_ref(&snapshot.pod).uid].into()).await {
        Ok(()) => snapshot.context.volumes.mount(&snapshot.pod, fields).await,
        Err(error) => Err(error.into()),
    };
    let mut mounted = mounted.inspect_err(|error| snapshot.warn(error.event_reason(), error.to_string()))?;

    for (claim, (level, reason, message)) in std::mem::take(&mut mounted.claim_events) {
        snapshot.context.events.send(claim, level, reason, message);
    }
    for (level, reason, message) in std::mem::take(&mut mounted.events) {
        snapshot.context.events.pod(&snapshot.pod, None, level, reason, message);
    }
    Ok(mounted)
}

pub(super) async fn unmount(snapshot: &PodSnapshot) -> Result<()> {
    let pod = pod_ref(&snapshot.pod);
    if snapshot.is_evicted {
        instance_files::remove_logs(&snapshot.context.config, &pod).await;
    }
    let unmounted = snapshot.context.volumes.unmount(&pod.uid).await;
    unmounted.inspect_err(|error| warn_unmount_failed(snapshot, error))
}

pub(super) async fn release(snapshot: &PodSnapshot) -> Result<()> {
    let released = snapshot.context.volumes.release(&pod_ref(&snapshot.pod).uid).await;
    released.inspect_err(|error| warn_unmount_failed(snapshot, error))
}

fn warn_unmount_failed(snapshot: &PodSnapshot, error: &Error) {
    snapshot.warn("FailedUnMount", format!("UnmountVolume.TearDown failed: {error}"));
}
