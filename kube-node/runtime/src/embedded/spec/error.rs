//! The reasons why a container's config has no OCI runtime spec.

use std::io;
use std::path::PathBuf;

use crate::embedded::capability::UnknownCapability;

/// A container config that cannot be satisfied. The messages appear in the pod's status.
#[derive(Debug, thiserror::Error)]
pub(in crate::embedded) enum SpecError {
    #[error("no command specified")]
    NoCommand,
    #[error(transparent)]
    Capability(#[from] UnknownCapability),

    #[error("ID {id} is not among the {count} of the pod's user namespace")]
    IdOutsideUserNamespace { id: u32, count: u32 },
    #[error("{}: no mount propagates out of a user namespace", .path.display())]
    BidirectionalMount { path: PathBuf },

    #[error("device {}: {source}", .path.display())]
    UnreadableDevice { path: PathBuf, source: io::Error },
    #[error("{} is not a device", .path.display())]
    NotADevice { path: PathBuf },

    #[error("CDI: invalid environment variable {entry:?}")]
    CdiVariable { entry: String },
    #[error("CDI device {}: type {kind:?} is not supported", .path.display())]
    CdiDeviceType { path: PathBuf, kind: String },
    #[error("CDI device {}: it is of another type on the host", .path.display())]
    CdiDeviceMismatch { path: PathBuf },
    #[error("CDI hook {}: {stage:?} is not supported", .path.display())]
    CdiHook { path: PathBuf, stage: String },
}
