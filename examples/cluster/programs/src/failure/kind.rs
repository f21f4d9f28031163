//! The kinds of errors.

use kube_cluster_compose::Failure;

use super::{Error, sources};

/// The class of an error, for a program that decides what to do next. The error's text names the details.
///
/// A later release may move an error from [`Other`](Self::Other) or [`Refused`](Self::Refused) to a more specific kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// A setting is invalid, or conflicts with another one, with the cluster's or with the host's networks.
    InvalidConfig,
    /// Another socket has a port that the machine needs.
    AddressInUse,
    /// Another machine or procedure holds the data directory's lock.
    DataDirInUse,
    /// The configured store is not the one that holds this machine's cluster.
    WrongStore,
    /// The data directory's pods are in another container runtime than the configured one.
    WrongRuntime,
    /// A newer release has written the data directory.
    NewerFormat,
    /// The store, a key or a record is corrupt or lost. Mount its disk, or restore a backup.
    DataLoss,
    /// The host lacks a kernel feature or a privilege that pods need.
    UnsupportedHost,
    /// The operating system denies access to a file or a port.
    PermissionDenied,
    /// The disk or the store's quota is full.
    StorageFull,
    /// The API server, the store or the container runtime does not answer. A later attempt may succeed.
    Unreachable,
    /// The cluster rejects the token or the certificate, or its CA is not the expected one.
    CredentialsRejected,
    /// The machine has stopped.
    Stopped,
    /// A safety check failed, and `force` overrides it.
    NeedsForce,
    /// The machine's state does not allow the operation, for another reason than those above.
    Refused,
    /// The program must call a hook first in `main`.
    MissingHook,
    /// Any other failure.
    Other,
}

impl ErrorKind {
    /// Returns [`Error::new`] with this kind, boxed. A custom backend can use it to classify its own failures.
    pub fn because(self, cause: impl Into<Failure>) -> Failure {
        Error::new(self, cause).into()
    }

    /// Returns the kind of the first error that has one, among `error` and its sources.
    pub fn of(error: &(dyn std::error::Error + 'static)) -> Self {
        let mut chain = std::iter::successors(Some(error), |error| (*error).source());
        chain.find_map(sources::own_kind).unwrap_or(Self::Other)
    }
}
