//! The crate's error type.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;

use crate::FrontendKey;

/// Errors of this crate, grouped by what the caller can do about them.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A configuration value is invalid; correct it and restart.
    #[error("invalid configuration: {field}: {reason}")]
    Invalid {
        /// The name of the invalid configuration field.
        field: &'static str,
        /// The reason why the value is invalid.
        reason: String,
    },
    /// The process lacks permission to modify netfilter rules; use another dataplane or more privileges.
    #[error("not permitted to {action}")]
    Denied {
        /// The operation that was denied.
        action: &'static str,
    },
    /// The dataplane or its kernel lacks something that the operation needs; use another dataplane.
    #[error("the dataplane or the kernel does not support {what}")]
    Unsupported {
        /// The missing feature.
        what: &'static str,
    },
    /// A [`Dataplane`](crate::Dataplane) has applied a ruleset, but does not serve these frontends. Each is listed with
    /// the feature that it needs, such as `"SCTP"`.
    #[error("the dataplane does not support {} of the Service ports", .0.len())]
    UnsupportedFrontends(BTreeMap<FrontendKey, &'static str>),
    /// A [`PolicyDataplane`](crate::policy::PolicyDataplane) has applied the rules, but cannot enforce those of the pods
    /// with these IPs. Each is listed with the feature that it needs, such as `"egress rules"`.
    #[error("the dataplane does not support the NetworkPolicies of {} of the pods", .0.len())]
    UnsupportedPolicies(BTreeMap<IpAddr, &'static str>),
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
        /// The operation that failed.
        action: &'static str,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The peer of a socket violated its protocol.
    #[error("malformed {what}")]
    Malformed {
        /// The kind of data that could not be parsed.
        what: &'static str,
    },
    /// A limit was reached and the work was rejected.
    #[error("too many {what}, the limit is {limit}")]
    Exhausted {
        /// The exhausted resource.
        what: &'static str,
        /// The limit that was reached.
        limit: usize,
    },
    /// The component was stopped.
    #[error("stopped")]
    Stopped,
    /// A configuration file is invalid; correct it and restart.
    #[error("{reason}")]
    Settings {
        /// All validation errors found in the file.
        reason: String,
    },
    /// A wait timed out; a retry may succeed.
    #[error("timed out waiting for {what} to be applied")]
    Unready {
        /// The rules or settings that were not applied in time.
        what: &'static str,
    },
}

/// A `Result` whose error type defaults to this crate's error.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// Returns a function that wraps an I/O error from `action`, mapping `PermissionDenied` to `Denied`.
    pub(crate) fn io(action: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| match source.kind() {
            io::ErrorKind::PermissionDenied => Self::Denied { action },
            _ => Self::Io { action, source },
        }
    }
}
