//! Converts volume capabilities and errors between the `StoragePlugin` types and CSI.

use std::collections::BTreeMap;

use tonic::{Code, Status};

use super::messages::{CsiAccessMode, Empty, EnumWrapperMessage, MountVolume, VolumeCapability};
use crate::{
    Error,
    seam::{AccessMode, Secrets, VolumeOptions},
};

/// Builds a CSI volume capability. `multi_writer` is whether the driver has the `SINGLE_NODE_MULTI_WRITER`
/// capability.
pub(super) fn encode(options: &VolumeOptions, mount: MountVolume, multi_writer: bool) -> VolumeCapability {
    let mode = match options.access_mode {
        AccessMode::ReadOnlyMany => CsiAccessMode::MultiNodeReaderOnly,
        AccessMode::ReadWriteMany => CsiAccessMode::MultiNodeMultiWriter,
        AccessMode::ReadWriteOnce if multi_writer => CsiAccessMode::SingleNodeMultiWriter,
        AccessMode::ReadWriteOncePod if multi_writer => CsiAccessMode::SingleNodeSingleWriter,
        // The driver does not distinguish one pod from several on a node.
        _ => CsiAccessMode::SingleNodeWriter,
    };
    let access_mode = Some(EnumWrapperMessage { value: mode.into() });

    if options.block {
        VolumeCapability { block: Some(Empty {}), mount: None, access_mode }
    } else {
        VolumeCapability { block: None, mount: Some(mount), access_mode }
    }
}

/// Converts the fields that CSI requests share. The mount settings are empty for a raw block volume.
pub(super) fn decode(
    capability: Option<VolumeCapability>,
    publish_context: BTreeMap<String, String>,
    secrets: BTreeMap<String, String>,
) -> Result<(VolumeOptions, MountVolume), Status> {
    let capability = capability.ok_or_else(|| Status::invalid_argument("volume_capability is required"))?;

    let number = capability.access_mode.unwrap_or_default().value;
    let mut options = VolumeOptions::default();
    options.access_mode = match CsiAccessMode::try_from(number).unwrap_or(CsiAccessMode::Unknown) {
        CsiAccessMode::SingleNodeWriter
        | CsiAccessMode::SingleNodeReaderOnly
        | CsiAccessMode::SingleNodeMultiWriter => AccessMode::ReadWriteOnce,
        CsiAccessMode::SingleNodeSingleWriter => AccessMode::ReadWriteOncePod,
        CsiAccessMode::MultiNodeReaderOnly => AccessMode::ReadOnlyMany,
        CsiAccessMode::MultiNodeSingleWriter | CsiAccessMode::MultiNodeMultiWriter => {
            AccessMode::ReadWriteMany
        }
        CsiAccessMode::Unknown => return Err(Status::invalid_argument("access_mode is required")),
    };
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
    if is_transport {
        return Error::Unavailable { what: "CSI driver", reason: text };
    }

    match status.code() {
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
    if value.is_empty() {
        return Err(Status::invalid_argument(format!("{field} is required")));
    }
    Ok(value)
}
