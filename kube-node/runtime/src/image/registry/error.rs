//! Registry errors and their user-facing messages.

use std::time::Duration;

use kube_node_seam::Error;

/// An error while fetching from a registry.
#[derive(Debug)]
pub(crate) enum RegistryError {
    /// The connection could not be established, or the server's certificate is not trusted.
    Unreachable(String),
    /// The connection failed during a request or response.
    Broken(String),
    /// The registry is temporarily unavailable (HTTP 408, 429 or 5xx).
    Busy {
        /// The description of the registry's response, for the error message.
        answer: String,
        /// The delay from the `Retry-After` header.
        after: Option<Duration>,
    },
    /// The image does not exist.
    NotFound,
    /// The registry denied access to these credentials or to an anonymous pull. Holds the server's message.
    Denied(String),
    /// The response is malformed or fails validation.
    Content(String),
    /// A local error on this node, such as a failed disk write.
    Local(Error),
}

impl RegistryError {
    /// Returns whether the error is transient, so that a retry may succeed.
    pub(super) fn is_transient(&self) -> bool {
        matches!(self, Self::Broken(_) | Self::Busy { .. })
    }

    /// Returns a short message, for an error that lists several endpoints.
    pub(super) fn reason(&self) -> String {
        match self {
            Self::Unreachable(text)
            | Self::Broken(text)
            | Self::Busy { answer: text, .. }
            | Self::Content(text) => text.clone(),
            Self::NotFound => "not found".to_owned(),
            Self::Denied(message) => format!("pull access denied: {message}"),
            Self::Local(error) => error.to_string(),
        }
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
            Self::Busy { answer: message, .. } | Self::Content(message) => {
                Error::Failed(format!("{pull}: {message}"))
            }
            Self::Local(error) => error,
        }
    }
}
