//! Keeps a CSI driver's volume limit in the CSINode up to date.
//!
//! If its CSIDriver sets `nodeAllocatableUpdatePeriodSeconds`, the driver is asked for the limit at that
//! interval, and whenever an attachment fails because the node is full.

use std::{sync::Arc, time::Duration};

use futures::StreamExt;
use k8s_openapi::api::storage::v1::{CSIDriver, CSIDriverSpec, VolumeAttachment};
use kube_ctrl_informer::{Event, Source, decode};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::csi_node::CsiNodeInfoManager;
use crate::{Error, seam::StoragePlugin};

/// The subject of the error for a volume that cannot be attached because the node is full.
const ATTACHMENT_CAPACITY: &str = "volume attachment capacity";

/// Updates the volume limit of one registered driver, until it is dropped.
pub(super) struct VolumeLimitUpdater {
    plugin: Arc<dyn StoragePlugin>,
    csi_node: Arc<CsiNodeInfoManager>,
    _task: AbortOnDropHandle<()>,
}

impl VolumeLimitUpdater {
    /// Starts the periodic updates. `drivers` is the source of CSIDriver objects.
    pub(super) fn start(
        plugin: Arc<dyn StoragePlugin>,
        csi_node: Arc<CsiNodeInfoManager>,
        drivers: Source,
    ) -> Self {
        let task = tokio::spawn(update_periodically(Arc::clone(&plugin), Arc::clone(&csi_node), drivers));
        Self { plugin, csi_node, _task: AbortOnDropHandle::new(task) }
    }

    pub(super) async fn update_now(&self) {
        update(self.plugin.as_ref(), &self.csi_node).await;
    }
}

async fn update_periodically(
    plugin: Arc<dyn StoragePlugin>,
    csi_node: Arc<CsiNodeInfoManager>,
    drivers: Source,
) {
    let mut events = drivers.fields(format!("metadata.name={}", plugin.name())).events(decode::<CSIDriver>);
    let mut period = None;
    let mut updated = Instant::now();
    loop {
        let due = period.and_then(|period| updated.checked_add(period));
        tokio::select! {
            biased;
            event = events.next() => match event {
                Some(Event::Applied(driver)) => period = update_period(&driver.spec),
                Some(Event::Begun | Event::Deleted(_)) => period = None,
                Some(_) => {}
                None => return,
            },
            () = tokio::time::sleep_until(due.unwrap_or(updated)), if due.is_some() => {
                update(plugin.as_ref(), &csi_node).await;
                updated = Instant::now();
            }
        }
    }
}

async fn update(plugin: &dyn StoragePlugin, csi_node: &CsiNodeInfoManager) {
    let updated = match plugin.node_info().await {
        Ok(info) => csi_node.set_max_volumes(plugin.name(), info.max_volumes).await,
        Err(error) => Err(error),
    };
    if let Err(error) = updated {
        tracing::warn!(driver = plugin.name(), %error, "failed to update the volume limit, retrying later");
    }
}

/// Returns the interval at which a driver's limit is updated, or `None` if the limit is fixed.
pub(super) fn update_period(spec: &CSIDriverSpec) -> Option<Duration> {
    let seconds = u64::try_from(spec.node_allocatable_update_period_seconds?).ok();
    seconds.filter(|seconds| *seconds > 0).map(Duration::from_secs)
}

/// Returns the error that fails a pod, if the driver has refused this attachment because the node is full.
pub(super) fn exhaustion_error(attachment: &VolumeAttachment) -> Option<Error> {
    let status = attachment.status.as_ref()?;
    let error = status.attach_error.as_ref()?;
    if status.attached || error.error_code != Some(tonic::Code::ResourceExhausted.into()) {
        return None;
    }

    let reason = error.message.clone().unwrap_or_default();
    Some(Error::Unavailable { what: ATTACHMENT_CAPACITY, reason })
}

/// Returns whether an error comes from [`exhaustion_error`].
pub(super) fn is_attachment_limit_exceeded(error: &Error) -> bool {
    matches!(error, Error::Unavailable { what: ATTACHMENT_CAPACITY, .. })
}
