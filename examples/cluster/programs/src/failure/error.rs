//! The error of a machine's operations.

use std::{fmt, io};

use kube_cluster_compose::Failure;

use super::{ErrorKind, Refusal};

/// The reason why an operation on a machine did not complete. Its text is for people; a program decides on its
/// [`kind`](Self::kind).
#[derive(Debug)]
pub struct Error {
    kind: ErrorKind,
    cause: Failure,
}

impl Error {
    /// Creates an error of `kind` with the text and the sources of `cause`.
    ///
    /// A cause that has a kind already keeps it, since it was found closer to the fault. An [`io::Error`] says little
    /// about what failed, so it keeps only a full disk, and a denied access to data that would count as lost.
    pub fn new(kind: ErrorKind, cause: impl Into<Failure>) -> Self {
        let error = Self::from(cause.into());
        let keeps_kind = match (kind, error.kind) {
            // `Other` stands for an unclassified error, so any kind takes precedence over it.
            (_, ErrorKind::Other) => false,
            (ErrorKind::Other, _) => true,
            // A full disk has the same remedy, whichever operation it has failed.
            (_, ErrorKind::StorageFull) => true,
            // Data that may not be read can still be intact, and must not prompt a restore.
            (ErrorKind::DataLoss, ErrorKind::PermissionDenied) => true,
            (_, own) => {
                // The kinds differ if an earlier call has already classified the I/O error.
                let is_plain_io_error = error.cause.is::<io::Error>() && own == ErrorKind::of(&*error.cause);
                !is_plain_io_error
            }
        };

        if keeps_kind { error } else { Self { kind, ..error } }
    }

    /// Returns the class of the error.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Returns the underlying error, such as a `kube::Error`, for downcasting.
    pub fn get_ref(&self) -> &(dyn std::error::Error + Send + Sync + 'static) {
        &*self.cause
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.cause.fmt(f)
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.cause.source()
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure.downcast::<Self>() {
            Ok(error) => *error,
            Err(cause) => Self { kind: ErrorKind::of(&*cause), cause },
        }
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        Self::from(Failure::from(refusal))
    }
}
