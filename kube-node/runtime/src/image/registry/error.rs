//! Registry errors and their user-facing messages.

use std::time::Duration;

use kube_node_seam::Error;

/// An error while fetching from a registry. The variant decides whether to retry or to try the next endpoint, and
/// its text ends up in a pod's Event.
///
/// It displays a short message, for a list of several endpoints' errors.
/// [`into_pull_error`](Self::into_pull_error) gives the full one.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RegistryError {
    /// The connection could not be established, or the server's certificate is not trusted.
    #[error("{0}")]
    Unreachable(String),
    /// The connection failed during a request or response.
    #[error("{0}")]
    Broken(String),
    /// The registry is temporarily unavailable (HTTP 408, 429 or 5xx).
    #[error("{message}")]
    Busy {
        /// The description of the registry's response.
        message: String,
        /// The delay from the `Retry-After` header.
        retry_after: Option<Duration>,
    },
    /// The image does not exist.
    #[error("not found")]
    NotFound,
    /// The registry denied access to these credentials or to an anonymous pull. Holds the server's message.
    #[error("pull access denied: {0}")]
    Denied(String),
    /// The response is malformed or fails validation.
    #[error("{0}")]
    Content(String),
    /// A local error on this node, such as a failed disk write.
    #[error(transparent)]
    Local(Error),
}

impl RegistryError {
    /// Returns whether the error is transient, so that a retry may succeed.
    pub(super) fn is_transient(&self) -> bool {
        matches!(self, Self::Broken(_) | Self::Busy { .. })
    }

    /// Converts to the pull error for the image `name`, using containerd's wording because users search for it.
    pub(crate) fn into_pull_error(self, name: &str) -> Error {
        let pull = format!("failed to pull and unpack image {name:?}");
        let resolve = format!("{pull}: failed to resolve reference {name:?}");
        match self {
            Self::Unreachable(reason) | Self::Broken(reason) => {
                Error::Unavailable { what: "registry", reason: format!("{pull}: {reason}") }
            }
            Self::NotFound => Error::Failed(format!("{resolve}: {name}: not found")),
            Self::Denied(message) => Error::Failed(format!(
                "{resolve}: pull access denied, repository does not exist or may require authorization: server message: {message}"
            )),
            Self::Busy { message, .. } | Self::Content(message) => {
                Error::Failed(format!("{pull}: {message}"))
            }
            Self::Local(error) => error,
        }
    }
}
