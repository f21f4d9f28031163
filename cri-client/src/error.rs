use std::path::PathBuf;
use std::time::Duration;

/// The result of a CRI call.
pub type Result<T> = std::result::Result<T, Error>;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// An error from a CRI call. Variants are grouped by how the caller can react.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The runtime is unreachable on its socket: retry later.
    #[error("container runtime is unreachable at {socket}")]
    Unreachable {
        /// The socket that was tried.
        socket: PathBuf,
        /// The transport error.
        source: BoxError,
    },
    /// The RPC timed out. It may still take effect: check the state before retrying.
    #[error("{rpc} timed out after {after:?}")]
    Deadline {
        /// The RPC's name.
        rpc: &'static str,
        /// The timeout that was exceeded.
        after: Duration,
    },
    /// The container, sandbox or image does not exist: nothing is left to stop or remove.
    #[error("{rpc}: {message}")]
    NotFound {
        /// The RPC's name.
        rpc: &'static str,
        /// The runtime's error message.
        message: String,
    },
    /// An object with that name already exists: look it up instead of creating it.
    #[error("{rpc}: {message}")]
    AlreadyExists {
        /// The RPC's name.
        rpc: &'static str,
        /// The runtime's error message.
        message: String,
    },
    /// The request is invalid or conflicts with the object's state: do not retry it unchanged.
    #[error("{rpc}: {message}")]
    Invalid {
        /// The RPC's name.
        rpc: &'static str,
        /// The runtime's error message.
        message: String,
    },
    /// The runtime does not implement this RPC: do without it.
    #[doc(alias = "Unimplemented")]
    #[error("{rpc} is not implemented by this container runtime")]
    Unsupported {
        /// The RPC's name.
        rpc: &'static str,
    },
    /// The runtime is reachable but temporarily unavailable: retry later.
    #[error("{rpc}: {message}")]
    Unavailable {
        /// The RPC's name.
        rpc: &'static str,
        /// The runtime's error message.
        message: String,
    },
    /// The runtime returned an unclassified error with a human-readable message.
    #[error("{rpc}: {message}")]
    Failed {
        /// The RPC's name.
        rpc: &'static str,
        /// The runtime's error message.
        message: String,
    },
    /// A streaming session could not be opened or was interrupted.
    #[error("streaming session: {context}")]
    Stream {
        /// A description of the operation that failed.
        context: String,
        /// The transport error, if any.
        source: Option<BoxError>,
    },
}

impl Error {
    pub(crate) fn from_status(rpc: &'static str, after: Duration, status: &tonic::Status) -> Self {
        use tonic::Code;
        let message = status.message().to_owned();
        match status.code() {
            Code::NotFound => Self::NotFound { rpc, message },
            Code::AlreadyExists => Self::AlreadyExists { rpc, message },
            Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
                Self::Invalid { rpc, message }
            }
            Code::Unimplemented => Self::Unsupported { rpc },
            // tonic reports a client-side timeout as `Cancelled`.
            Code::DeadlineExceeded | Code::Cancelled => Self::Deadline { rpc, after },
            Code::Unavailable | Code::ResourceExhausted | Code::Aborted => Self::Unavailable { rpc, message },
            _ => Self::Failed { rpc, message },
        }
    }

    pub(crate) fn stream(context: impl Into<String>, source: impl Into<BoxError>) -> Self {
        Self::Stream { context: context.into(), source: Some(source.into()) }
    }

    /// Whether the container, sandbox or image does not exist, so that a stop or removal can count as done.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::NotFound { .. })
    }
}
