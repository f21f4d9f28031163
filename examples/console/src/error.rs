//! The console's API errors and their HTTP status codes.

use http::StatusCode;

pub(crate) type Result<T, E = ConsoleError> = std::result::Result<T, E>;

/// A failed request of the page. The strings are the response itself, which the page shows to the user.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConsoleError {
    #[error("the token is missing or wrong: open the link that the console printed")]
    Token,
    /// The console's own rules forbid the request.
    #[error("{0}")]
    Forbidden(&'static str),
    /// The console has no such route, or it is not enabled.
    #[error("not found")]
    NotFound,
    #[error("{0}")]
    Invalid(String),
    /// The API server rejected the request, and a retry would fail the same way.
    #[error("{message}")]
    Rejected { code: u16, message: String },
    /// A retry may succeed.
    #[error("the API server is unavailable: {0}")]
    Unavailable(String),
    #[error("the API server's response is larger than the limit of {} MiB", .limit >> 20)]
    TooLarge { limit: u64 },
}

impl ConsoleError {
    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::Token => StatusCode::UNAUTHORIZED,
            Self::Forbidden(_) => StatusCode::FORBIDDEN,
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::Invalid(_) => StatusCode::BAD_REQUEST,
            Self::Rejected { code, .. } => StatusCode::from_u16(*code).unwrap_or(StatusCode::BAD_REQUEST),
            Self::Unavailable(_) | Self::TooLarge { .. } => StatusCode::BAD_GATEWAY,
        }
    }

    /// Converts an API server `Status` code and message to an error.
    pub(crate) fn from_status(code: u16, message: String) -> Self {
        match code {
            // The console's own 401 means that its token is wrong, so this one cannot be passed on.
            401 => Self::Unavailable(format!("it does not accept the client's credentials: {message}")),
            400..429 => Self::Rejected { code, message },
            _ => Self::Unavailable(message),
        }
    }
}

impl From<kube::Error> for ConsoleError {
    fn from(error: kube::Error) -> Self {
        match error {
            kube::Error::Api(status) => Self::from_status(status.code, status.message),
            error => {
                // The outer errors name the client's layers, and only the innermost says what happened.
                let mut cause: &dyn std::error::Error = &error;
                while let Some(source) = cause.source() {
                    cause = source;
                }
                Self::Unavailable(cause.to_string())
            }
        }
    }
}

impl From<std::io::Error> for ConsoleError {
    fn from(error: std::io::Error) -> Self {
        Self::Unavailable(error.to_string())
    }
}

/// Returns a 400 error for a request, response or object that cannot be decoded or encoded.
pub(crate) fn invalid(error: impl std::fmt::Display) -> ConsoleError {
    ConsoleError::Invalid(error.to_string())
}
