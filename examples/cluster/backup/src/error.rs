use std::path::{Path, PathBuf};

/// The result of a backup or restore.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a backup or restore failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A file could not be read or written.
    #[error("{path}: {source}")]
    #[non_exhaustive]
    Io {
        /// The file.
        path: PathBuf,
        /// What the system said.
        source: std::io::Error,
    },
    /// The file is truncated, damaged, of a newer release or of something else: use another one.
    #[error("{path} {why}")]
    #[non_exhaustive]
    Refused {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        why: String,
    },
    /// A recipient or identity is invalid, missing or not the right one.
    #[error("{0}")]
    Key(String),
    /// The store could not be written.
    #[error(transparent)]
    Store(#[from] kube_store::Error),
    /// The bucket is unreachable or refuses.
    #[error("S3: {0}")]
    Bucket(String),
}

impl Error {
    pub(super) fn at(path: &Path) -> impl Fn(std::io::Error) -> Self + Copy {
        move |source| Self::Io { path: path.to_owned(), source }
    }

    pub(super) fn refused(path: &Path, why: impl Into<String>) -> Self {
        Self::Refused { path: path.to_owned(), why: why.into() }
    }
}
