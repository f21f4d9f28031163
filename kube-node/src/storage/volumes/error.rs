//! Why a pod's volumes could not be mounted.

use k8s_openapi::api::core::v1::Volume;

use super::volume_limit::is_attachment_limit_exceeded;
use crate::Error;

/// The error of a mount. Its message is that of upstream's event.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MountError {
    /// The node cannot attach more volumes. The pod is rejected, so that its controller replaces it on
    /// another node. All other errors are retried.
    #[error(transparent)]
    AttachmentLimit(Error),
    /// The pod or its files exceed their share of [`Config::pod_data_limit`](crate::Config::pod_data_limit). That
    /// is expensive to find out, and unlikely to change soon.
    #[error(transparent)]
    TooLarge(Error),
    /// A step failed for a filesystem volume. The text names the step and the volume.
    #[error("MountVolume.{0}")]
    Mount(String),
    /// A step failed for a raw block volume. The text names the step and the volume.
    #[error("MapVolume.{0}")]
    Map(String),
    /// An error that names no step.
    #[error(transparent)]
    Other(Error),
}

impl MountError {
    pub(crate) fn event_reason(&self) -> &'static str {
        if matches!(self, Self::Map(_)) { "FailedMapVolume" } else { "FailedMount" }
    }

    /// Attributes an error that names no step to the setup of `volume`.
    pub(super) fn for_volume(self, volume: &Volume) -> Self {
        let Self::Other(error) = self else { return self };
        Self::Mount(format!("SetUp failed for volume {:?} : {error}", volume.name))
    }
}

impl From<Error> for MountError {
    fn from(error: Error) -> Self {
        if is_attachment_limit_exceeded(&error) { Self::AttachmentLimit(error) } else { Self::Other(error) }
    }
}

impl From<kube::Error> for MountError {
    fn from(error: kube::Error) -> Self {
        Self::Other(error.into())
    }
}
