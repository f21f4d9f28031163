//! Mounts and unmounts a pod's volumes, and records the events for that.

use super::PodSnapshot;
use crate::{
    Error, Result,
    container::instance_files,
    pod::{
        spec::pod_ref,
        uid::{PodUid, PodUidSet, uid_of},
    },
    storage::volumes::{MountError, MountedVolumes},
};

/// Mounts the pod's volumes, or updates their contents if they are mounted already.
pub(super) async fn mount(snapshot: &PodSnapshot) -> Result<MountedVolumes, MountError> {
    let mut mounted = match claim_and_mount(snapshot).await {
        Ok(mounted) => mounted,
        Err(error) => {
            snapshot.warn(error.event_reason(), error.to_string());
            return Err(error);
        }
    };

    // The worker keeps the result for as long as the pod runs, so the events are taken out of it.
    let events = &snapshot.context.events;
    for (claim, event) in std::mem::take(&mut mounted.claim_events) {
        events.send(claim, event.level, event.reason, event.message);
    }
    for event in std::mem::take(&mut mounted.events) {
        events.pod(&snapshot.pod, None, event.level, event.reason, event.message);
    }
    Ok(mounted)
}

/// Unmounts the volumes of a terminated pod, and removes its directory.
pub(super) async fn unmount(snapshot: &PodSnapshot) -> Result<()> {
    // Logs normally stay until their pod is deleted, but an eviction has to free their disk space.
    if snapshot.is_evicted {
        instance_files::remove_logs(&snapshot.context.config, &pod_ref(&snapshot.pod)).await;
    }

    let result = snapshot.context.volumes.unmount(uid_of(&snapshot.pod)).await;
    if let Err(error) = &result {
        warn_unmount_failed(snapshot, error);
    }
    result
}

/// Releases the volumes of a suspended pod.
pub(super) async fn release(snapshot: &PodSnapshot) -> Result<()> {
    let result = snapshot.context.volumes.release(uid_of(&snapshot.pod)).await;
    if let Err(error) = &result {
        warn_unmount_failed(snapshot, error);
    }
    result
}

async fn claim_and_mount(snapshot: &PodSnapshot) -> Result<MountedVolumes, MountError> {
    let context = &snapshot.context;
    let downward_api = context.downward_api(snapshot.ips());

    // Record that this kubelet owns the pod's directories before any of its files are written.
    context.ownership.claim(PodUidSet::from([PodUid::of(&snapshot.pod)])).await?;
    context.volumes.mount(&snapshot.pod, downward_api).await
}

fn warn_unmount_failed(snapshot: &PodSnapshot, error: &Error) {
    snapshot.warn("FailedUnMount", format!("UnmountVolume.TearDown failed: {error}"));
}
