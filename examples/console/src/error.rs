//! The console's API errors and their HTTP status codes.

use std::ops::Range;

use http::StatusCode;
use tower::BoxError;

pub(crate) type Result<T, E = ConsoleError> = std::result::Result<T, E>;

/// The client errors that a retry would get again.
const FINAL_STATUSES: Range<StatusCode> = StatusCode::BAD_REQUEST..StatusCode::TOO_MANY_REQUESTS;

/// A failed request of the page. Its text is the whole response, which the page shows to the user.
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
    /// A request is invalid, or an object cannot be decoded or encoded.
    #[error(transparent)]
    Invalid(BoxError),
    /// The API server rejected the request, and a retry would fail the same way.
    #[error("{message}")]
    Rejected { code: StatusCode, message: String },
    /// A retry may succeed.
    #[error("the API server is unavailable: {0}")]
    Unavailable(UpstreamError),
    #[error("the API server's response is larger than the limit of {} MiB", .limit >> 20)]
    TooLarge { limit: u64 },
}

/// The reason why the API server gave no usable answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UpstreamError {
    #[error("it does not accept the client's credentials: {message}")]
    Unauthorized { message: String },
    /// The server has failed or is overloaded, and says so in a `Status`.
    #[error("{message}")]
    Status { message: String },
    /// The request could not be sent.
    #[error("{}", root_cause(.0))]
    Client(Box<kube::Error>),
    /// The response could not be read.
    #[error(transparent)]
    Body(std::io::Error),
    #[error("its answer is no JSON object")]
    NotAnObject,
}

impl ConsoleError {
    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::Token => StatusCode::UNAUTHORIZED,
            Self::Forbidden(_) => StatusCode::FORBIDDEN,
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::Invalid(_) => StatusCode::BAD_REQUEST,
            Self::Rejected { code, .. } => *code,
            Self::Unavailable(_) | Self::TooLarge { .. } => StatusCode::BAD_GATEWAY,
        }
    }

    /// Converts an API server `Status` code and message to an error.
    pub(crate) fn from_status(code: u16, message: String) -> Self {
        match StatusCode::from_u16(code) {
            // The console's own 401 means that its token is wrong, so this one cannot be passed on.
            Ok(StatusCode::UNAUTHORIZED) => Self::Unavailable(UpstreamError::Unauthorized { message }),
            Ok(code) if FINAL_STATUSES.contains(&code) => Self::Rejected { code, message },
            _ => Self::Unavailable(UpstreamError::Status { message }),
        }
    }
}

impl From<kube::Error> for ConsoleError {
    fn from(error: kube::Error) -> Self {
        match error {
            kube::Error::Api(status) => Self::from_status(status.code, status.message),
            error => Self::Unavailable(UpstreamError::Client(Box::new(error))),
        }
    }
}

impl From<std::io::Error> for ConsoleError {
    fn from(error: std::io::Error) -> Self {
        Self::Unavailable(UpstreamError::Body(error))
    }
}

/// Returns a 400 error, from a decoder's or an encoder's error or from a validation message.
pub(crate) fn invalid(cause: impl Into<BoxError>) -> ConsoleError {
    ConsoleError::Invalid(cause.into())
}

/// Returns the innermost error. The outer ones name the client's layers, and do not say what happened.
fn root_cause(error: &kube::Error) -> &dyn std::error::Error {
    let mut cause: &dyn std::error::Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause
}
