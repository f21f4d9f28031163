//! Errors, classified by how the caller should handle them.

/// The result of every fallible operation of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The error of a node operation. The variant tells the caller how to react; the message is human-readable.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The object does not exist, or no longer exists. For stop and remove operations this counts as success.
    #[error("{kind} {name:?} not found")]
    NotFound {
        /// The kind of object: `container`, `sandbox`, `image`, `secret`, ...
        kind: &'static str,
        /// The object's ID or name.
        name: String,
    },
    /// The object's state does not allow the operation, e.g. starting an exited container. Re-read the state
    /// before deciding what to do.
    #[error("{0}")]
    Conflict(String),
    /// The request is invalid and cannot succeed until the spec changes.
    #[error("{0}")]
    Invalid(String),
    /// The implementation does not support the operation. Do not retry.
    #[error("{0} is not supported")]
    Unsupported(&'static str),
    /// The operation failed because of the workload (command not found, image pull failure, missing device).
    /// Retry with backoff.
    #[error("{0}")]
    Failed(String),
    /// The backend is unreachable or not ready yet. The operation had no effect; retry soon.
    #[error("{what} is unavailable: {reason}")]
    Unavailable {
        /// The name of the unavailable component.
        what: &'static str,
        /// The reason why the component is unavailable, if known.
        reason: String,
    },
    /// The operation timed out, but may still complete.
    #[error("{0}: deadline exceeded")]
    Deadline(String),
    /// The API server rejected a request or was unreachable.
    #[error("{}", kube_shared_base::error_chain(&**.0))]
    Api(#[source] Box<kube::Error>),
    /// An I/O error from the operating system.
    #[error("{operation}: {source}")]
    Io {
        /// The operation that failed, including the path.
        operation: String,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
}

impl Error {
    /// Creates an [`Error::NotFound`] for the given kind and name.
    pub fn not_found(kind: &'static str, name: impl Into<String>) -> Self {
        Self::NotFound { kind, name: name.into() }
    }

    /// Returns a `map_err` closure that wraps an I/O error with a description of the operation.
    pub fn io(operation: impl Into<String>) -> impl FnOnce(std::io::Error) -> Self {
        let operation = operation.into();
        move |source| Self::Io { operation, source }
    }

    /// Returns whether this is a not-found error, including a 404 from the API server.
    pub fn is_not_found(&self) -> bool {
        match self {
            Self::NotFound { .. } => true,
            Self::Api(e) => matches!(&**e, kube::Error::Api(s) if s.code == 404),
            _ => false,
        }
    }
}

impl From<kube::Error> for Error {
    fn from(e: kube::Error) -> Self {
        Self::Api(Box::new(e))
    }
}
