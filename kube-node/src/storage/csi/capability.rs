//! Converts volume capabilities and errors between the `StoragePlugin` types and CSI.

use std::collections::BTreeMap;

use tonic::{Code, Status};

use super::messages::{Empty, EnumWrapperMessage, MountVolume, VolumeCapability};
use crate::{
    Error,
    seam::{AccessMode, Secrets, VolumeOptions},
};

/// The CSI access mode for drivers that do not distinguish one pod from several on a node.
const SINGLE_NODE_WRITER: i32 = 1;
/// Maps Kubernetes access modes to CSI's. The first entry for each Kubernetes mode is the one that is sent.
const ACCESS_MODES: [(AccessMode, i32); 7] = [
    (AccessMode::ReadWriteOnce, 7),
    (AccessMode::ReadWriteOncePod, 6),
    (AccessMode::ReadOnlyMany, 3),
    (AccessMode::ReadWriteMany, 5),
    (AccessMode::ReadWriteMany, 4),
    (AccessMode::ReadWriteOnce, 2),
    (AccessMode::ReadWriteOnce, SINGLE_NODE_WRITER),
];

/// Builds a CSI volume capability. `multi_writer` is whether the driver has the `SINGLE_NODE_MULTI_WRITER`
/// capability.
pub(super) fn encode(options: &VolumeOptions, mount: MountVolume, multi_writer: bool) -> VolumeCapability {
    let value = match ACCESS_MODES.iter().find(|(mode, _)| *mode == options.access_mode) {
        Some((_, value)) if multi_writer || *value < 6 => *value,
        _ => SINGLE_NODE_WRITER,
    };
    VolumeCapability {
        block: options.block.then_some(Empty {}),
        mount: (!options.block).then_some(mount),
        access_mode: Some(EnumWrapperMessage { value }),
    }
}

pub(super) fn decode(
    capability: Option<VolumeCapability>,
    publish_context: BTreeMap<String, String>,
    secrets: BTreeMap<String, String>,
) -> Result<(VolumeOptions, MountVolume), Status> {
    let capability = capability.ok_or_else(|| Status::invalid_argument("volume_capability is required"))?;
    let value = capability.access_mode.unwrap_or_default().value;
    let mode = ACCESS_MODES.iter().find(|(_, csi_mode)| *csi_mode == value);
    let mut options = VolumeOptions::default();
    options.access_mode = mode.ok_or_else(|| Status::invalid_argument("access_mode is required"))?.0;
    options.block = capability.block.is_some();
    options.publish_context = publish_context;
    options.secrets = Secrets(secrets);
    Ok((options, capability.mount.unwrap_or_default()))
}

/// Converts a CSI driver's gRPC status to an error. After `Unavailable` the operation may still be in
/// progress; all other errors are final.
pub(super) fn error_from_status(status: &Status) -> Error {
    let text = format!("rpc error: code = {:?} desc = {}", status.code(), status.message());
    // A gRPC status with a source error comes from a broken connection on the client side, not from the CSI driver.
    let is_transport = std::error::Error::source(status).is_some();
    match status.code() {
        _ if is_transport => Error::Unavailable { what: "CSI driver", reason: text },
        Code::Cancelled
        | Code::DeadlineExceeded
        | Code::Unavailable
        | Code::ResourceExhausted
        | Code::Aborted => Error::Unavailable { what: "CSI driver", reason: text },
        Code::InvalidArgument | Code::OutOfRange | Code::NotFound => Error::Invalid(text),
        Code::FailedPrecondition | Code::AlreadyExists => Error::Conflict(text),
        _ => Error::Failed(text),
    }
}

pub(super) fn status_from_error(error: Error) -> Status {
    let code = match error {
        Error::NotFound { .. } => Code::NotFound,
        Error::Invalid(_) => Code::InvalidArgument,
        Error::Conflict(_) => Code::FailedPrecondition,
        Error::Unsupported(_) => Code::Unimplemented,
        Error::Unavailable { .. } => Code::Unavailable,
        Error::Deadline(_) => Code::DeadlineExceeded,
        _ => Code::Internal,
    };
    Status::new(code, error.to_string())
}

/// Returns the value of a required field, or `InvalidArgument` if it is empty.
pub(super) fn required(field: &str, value: String) -> Result<String, Status> {
    Some(value)
        .filter(|value| !value.is_empty())
        .ok_or_else(|| Status::invalid_argument(format!("{field} is required")))
}
