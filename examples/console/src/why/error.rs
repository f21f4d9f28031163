//! The errors that prevent a diagnosis.

use crate::error::ConsoleError;

/// The objects to diagnose cannot be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DiagnosisError {
    /// A target is malformed or of an unknown kind, or a response is malformed or too large.
    #[error("{0}")]
    Invalid(String),
    /// The API server rejected a request, for example because the object does not exist.
    #[error("{message}")]
    Rejected {
        /// The HTTP status code.
        code: u16,
        /// The API server's message.
        message: String,
    },
    /// A retry may succeed.
    #[error("the API server is unavailable: {0}")]
    Unavailable(String),
}

impl DiagnosisError {
    pub(super) fn new(error: ConsoleError) -> Self {
        match error {
            ConsoleError::Rejected { code, message } => Self::Rejected { code: code.as_u16(), message },
            ConsoleError::Unavailable(cause) => Self::Unavailable(cause.to_string()),
            // A response that is too large is not `Unavailable`, because a retry would get the same one.
            ConsoleError::Invalid(_) | ConsoleError::TooLarge { .. } => Self::Invalid(error.to_string()),
            // Only the page's requests fail in these ways.
            ConsoleError::Token | ConsoleError::Forbidden(_) | ConsoleError::NotFound => {
                Self::Invalid(error.to_string())
            }
        }
    }
}
