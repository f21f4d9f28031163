//! The reasons why a request gets no response from a backend.

use crate::backends::retry::RetryPolicy;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UpstreamError {
    /// No endpoint accepted a connection, or the connection ended before the response.
    Unreachable,
    /// The endpoints, or their namespace, have used up their share of the proxy's sockets.
    Overloaded,
    ResponseTimeout,
    InvalidResponse,
    /// The request body is malformed or incomplete.
    InvalidBody,
    /// The client stalled while its body was being buffered.
    BodyTimeout,
    /// The request body has no declared length, and is too large to buffer.
    LengthRequired,
}

impl UpstreamError {
    pub(super) fn is_retried_by(self, policy: RetryPolicy) -> bool {
        match self {
            Self::Unreachable => policy.on_error,
            Self::ResponseTimeout => policy.on_timeout,
            Self::Overloaded
            | Self::InvalidResponse
            | Self::InvalidBody
            | Self::BodyTimeout
            | Self::LengthRequired => false,
        }
    }
}

impl From<&hyper::Error> for UpstreamError {
    fn from(error: &hyper::Error) -> Self {
        if is_client_body_error(error) {
            Self::InvalidBody
        } else if error.is_parse() {
            Self::InvalidResponse
        } else {
            Self::Unreachable
        }
    }
}

/// Whether sending failed because the body could not be read from the client. hyper reports a failing body as a user
/// error, whose source is then the error of the client's connection.
fn is_client_body_error(error: &hyper::Error) -> bool {
    error.is_user() && std::error::Error::source(error).is_some_and(|cause| cause.is::<hyper::Error>())
}
