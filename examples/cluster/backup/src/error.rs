use std::path::{Path, PathBuf};

/// The result of a backup or restore operation.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error from a backup or restore operation.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A file could not be read or written.
    #[error("{path}: {source}")]
    #[non_exhaustive]
    Io {
        /// The path of the file that could not be read or written.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The backup file is unusable: truncated, corrupt, from a newer release, or not a backup.
    #[error("{path} {why}")]
    #[non_exhaustive]
    Refused {
        /// The path of the rejected backup file.
        path: PathBuf,
        /// The reason why the file was rejected.
        why: String,
    },
    /// An age recipient or identity is invalid, missing, or does not match the backup.
    #[error("{0}")]
    Key(String),
    /// Writing to the store failed.
    #[error(transparent)]
    Store(#[from] kube_store::Error),
    /// The S3 bucket is unreachable or rejected the request.
    #[error("S3: {0}")]
    Bucket(String),
    /// A request to the API server failed.
    #[error(transparent)]
    Api(#[from] kube::Error),
    /// A node's kubelet is unreachable or rejected a request.
    #[error("node {node}: {message}")]
    #[non_exhaustive]
    Kubelet {
        /// The node's name.
        node: String,
        /// The HTTP status code, if there was a response.
        code: Option<u16>,
        /// The cause.
        message: String,
    },
    /// The state of the cluster rules out a restore, and nothing was changed.
    #[error("{0}")]
    Conflict(String),
}

impl Error {
    pub(super) fn io_at(path: &Path) -> impl Fn(std::io::Error) -> Self + Copy {
        move |source| Self::Io { path: path.to_owned(), source }
    }

    pub(super) fn refused(path: &Path, why: impl Into<String>) -> Self {
        Self::Refused { path: path.to_owned(), why: why.into() }
    }
}
