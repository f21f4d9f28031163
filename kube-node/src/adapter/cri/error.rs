//! Maps CRI client errors to the kubelet's errors.

use cri_client::Error as CriError;

use crate::{Error, Result};

const RUNTIME: &str = "container runtime";

/// Returns a `map_err` closure that converts the error of an RPC on the object of this `kind` and `name`.
pub(super) fn object_error(kind: &'static str, name: &str) -> impl FnOnce(CriError) -> Error {
    let name = name.to_owned();
    move |error| match error {
        CriError::NotFound { .. } => Error::not_found(kind, name),
        CriError::Deadline { .. } => Error::Deadline(error.to_string()),
        CriError::AlreadyExists { message, .. } => Error::Conflict(message),
        CriError::Invalid { message, .. } => Error::Invalid(message),
        CriError::Unsupported { rpc } => Error::Unsupported(rpc),
        CriError::Failed { message, .. } => Error::Failed(message),
        CriError::Unavailable { message, .. } => Error::Unavailable { what: RUNTIME, reason: message },
        // Map connection failures, broken streaming sessions and future error variants to `Unavailable`,
        // since the RPC is not known to have had any effect.
        other => Error::Unavailable { what: RUNTIME, reason: kube_shared_base::error_chain(&other) },
    }
}

/// Converts the error of an RPC that does not target a specific object.
pub(super) fn rpc_error(error: CriError) -> Error {
    object_error("object", "")(error)
}

/// Treats `NotFound` as success, which makes stop and remove calls idempotent.
pub(super) fn ignore_not_found<T>(
    result: cri_client::Result<T>,
    kind: &'static str,
    name: &str,
) -> Result<()> {
    match result {
        Err(error) if !error.is_not_found() => Err(object_error(kind, name)(error)),
        _ => Ok(()),
    }
}

/// Returns whether a sandbox was rejected for an unknown runtime handler. Neither containerd nor CRI-O has a
/// status code for this case, so the message is matched.
pub(super) fn is_unknown_handler(message: &str) -> bool {
    ["no runtime for ", "failed to find runtime handler "].iter().any(|pattern| message.contains(pattern))
}
