//! Why a pod's volumes could not be mounted.

use k8s_openapi::api::core::v1::Volume;

use super::volume_limit::is_attachment_limit_exceeded;
use crate::Error;

/// The error of a mount. Its message is that of upstream's event, which includes the cause.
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
    /// A step failed for a filesystem volume.
    #[error("MountVolume.{} failed for volume {volume:?} : {cause}", .step.mount_name())]
    Mount { step: SetupStep, volume: String, cause: Error },
    /// A step failed for a raw block volume.
    #[error("MapVolume.{} failed for volume {volume:?} : {cause}", .step.map_name())]
    Map { step: SetupStep, volume: String, cause: Error },
    /// The service account token of a projected volume could not be fetched.
    #[error("MountVolume.SetUp failed for volume {volume:?} : failed to fetch token: {cause}")]
    Token { volume: String, cause: Error },
    /// The PV's node affinity excludes this node.
    #[error("MountVolume.NodeAffinity check failed for volume {volume:?} : no matching NodeSelectorTerms")]
    NodeAffinity { volume: String },
    /// The path of a `local` raw block volume is not a block device.
    #[error("MapVolume.MapPodDevice failed for volume {volume:?} : path {path:?} is not a block device")]
    NotBlockDevice { volume: String, path: String },
    /// An error that names no step.
    #[error(transparent)]
    Other(Error),
}

/// A step in setting up a volume, which the event for a failure names.
#[derive(Debug, Clone, Copy)]
pub(crate) enum SetupStep {
    Attach,
    Stage,
    Publish,
}

impl MountError {
    pub(crate) fn event_reason(&self) -> &'static str {
        match self {
            Self::Map { .. } | Self::NotBlockDevice { .. } => "FailedMapVolume",
            _ => "FailedMount",
        }
    }

    /// Attributes an error that names no step to the setup of `volume`.
    pub(super) fn for_volume(self, volume: &Volume) -> Self {
        let Self::Other(cause) = self else { return self };
        Self::Mount { step: SetupStep::Publish, volume: volume.name.clone(), cause }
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

impl SetupStep {
    /// Returns upstream's name for this step of a filesystem volume.
    fn mount_name(self) -> &'static str {
        match self {
            Self::Attach => "WaitForAttach",
            Self::Stage => "MountDevice",
            Self::Publish => "SetUp",
        }
    }

    /// Returns upstream's name for this step of a raw block volume.
    fn map_name(self) -> &'static str {
        match self {
            Self::Attach => "WaitForAttach",
            Self::Stage => "SetUpDevice",
            Self::Publish => "MapPodDevice",
        }
    }
}
