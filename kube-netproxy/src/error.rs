//! The one error type of this crate.

use std::io;

/// What went wrong, grouped by what the caller can do about it.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A configuration value is invalid; correct it and restart.
    #[error("invalid configuration: {field}: {reason}")]
    Invalid {
        /// The field of the configuration.
        field: &'static str,
        /// Why its value cannot be used.
        reason: String,
    },
    /// The process lacks permission to modify netfilter rules; use another dataplane or more privileges.
    #[error("not permitted to {action}")]
    Denied {
        /// What was attempted.
        action: &'static str,
    },
    /// The kernel has no support for something the dataplane needs; use another dataplane.
    #[error("the kernel does not support {what}")]
    Unsupported {
        /// The missing feature.
        what: &'static str,
    },
    /// The kernel rejected a transaction. None of it was applied; a retry does a full rebuild.
    #[error("kernel rejected the netlink transaction at message {message}: {source}")]
    Refused {
        /// Zero-based index of the message within the transaction.
        message: u32,
        /// The kernel's error code.
        source: io::Error,
    },
    /// A system call failed; a retry may succeed.
    #[error("failed to {action}: {source}")]
    Io {
        /// What was attempted.
        action: &'static str,
        /// The cause.
        source: io::Error,
    },
    /// The peer of a socket violated its protocol.
    #[error("malformed {what}")]
    Malformed {
        /// What could not be read.
        what: &'static str,
    },
    /// A limit was reached and the work was rejected.
    #[error("too many {what}, the limit is {limit}")]
    Exhausted {
        /// The exhausted resource.
        what: &'static str,
        /// The limit.
        limit: usize,
    },
    /// The component was stopped.
    #[error("stopped")]
    Stopped,
    /// A configuration file is invalid; correct it and restart.
    #[error("{reason}")]
    Settings {
        /// Everything that is wrong with it.
        reason: String,
    },
    /// A wait timed out; a retry may succeed.
    #[error("timed out waiting for {what} to be applied")]
    Unready {
        /// What was waited for.
        what: &'static str,
    },
}

/// Shorthand for results of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// Wraps a failed call.
    pub(crate) fn io(action: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| match source.kind() {
            io::ErrorKind::PermissionDenied => Self::Denied { action },
            _ => Self::Io { action, source },
        }
    }
}
