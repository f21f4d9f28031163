//! Between the seam's values and CSI's: volume capabilities, and errors.

use std::collections::BTreeMap;

use tonic::{Code, Status};

use super::messages::{Empty, MountVolume, Number, VolumeCapability};
use crate::Error;
use crate::seam::{AccessMode, Secrets, VolumeOptions};

/// `SINGLE_NODE_WRITER`, for drivers that do not tell one pod from several.
const SINGLE_NODE_WRITER: i32 = 1;
/// CSI's access modes; the first of each kind is the one that is sent.
const MODES: [(AccessMode, i32); 7] = [
    (AccessMode::ReadWriteOnce, 7),
    (AccessMode::ReadWriteOncePod, 6),
    (AccessMode::ReadOnlyMany, 3),
    (AccessMode::ReadWriteMany, 5),
    (AccessMode::ReadWriteMany, 4),
    (AccessMode::ReadWriteOnce, 2),
    (AccessMode::ReadWriteOnce, SINGLE_NODE_WRITER),
];

/// `multi_writer`: whether the driver has the capability `SINGLE_NODE_MULTI_WRITER`.
pub(super) fn encode(options: &VolumeOptions, mount: MountVolume, multi_writer: bool) -> VolumeCapability {
    let value = match MODES.iter().find(|(mode, _)| *mode == options.access_mode) {
        Some((_, value)) if multi_writer || *value < 6 => *value,
        _ => SINGLE_NODE_WRITER,
    };
    VolumeCapability {
        block: options.block.then_some(Empty {}),
        mount: (!options.block).then_some(mount),
        access_mode: Some(Number { value }),
    }
}

pub(super) fn decode(
    capability: Option<VolumeCapability>,
    publish_context: BTreeMap<String, String>,
    secrets: BTreeMap<String, String>,
) -> Result<(VolumeOptions, MountVolume), Status> {
    let capability = capability.ok_or_else(|| Status::invalid_argument("volume_capability is required"))?;
    let value = capability.access_mode.unwrap_or_default().value;
    let mode = MODES.iter().find(|(_, known)| *known == value);
    let mut options = VolumeOptions::default();
    options.access_mode = mode.ok_or_else(|| Status::invalid_argument("access_mode is required"))?.0;
    options.block = capability.block.is_some();
    (options.publish_context, options.secrets) = (publish_context, Secrets(secrets));
    Ok((options, capability.mount.unwrap_or_default()))
}

/// A driver's error. After `Unavailable` the operation may still be under way; the others are final.
pub(super) fn error(status: &Status) -> Error {
    let text = format!("rpc error: code = {:?} desc = {}", status.code(), status.message());
    // A status with a source was made here, from a connection that broke.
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

pub(super) fn status(error: Error) -> Status {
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

/// The value of a field that may not be empty.
pub(super) fn required(field: &str, value: String) -> Result<String, Status> {
    Some(value)
        .filter(|value| !value.is_empty())
        .ok_or_else(|| Status::invalid_argument(format!("{field} is required")))
}
