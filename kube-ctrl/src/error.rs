//! The crate's error type, with variants grouped by how the caller should react.

use kube::core::Status;
use kube_ctrl_informer::leader::InvalidElectionConfig;
use kube_ctrl_informer::outage;

/// A `Result` with this crate's error type.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error from reading cluster state or sending a write to the API server.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A resourceVersion conflict: the object changed since it was read. Read it again and retry immediately.
    #[error("{}", .0.message)]
    Conflict(#[source] Box<Status>),
    /// The object or its resource type was not found.
    #[error("{}", .0.message)]
    NotFound(#[source] Box<Status>),
    /// An object with the same name already exists.
    #[error("{}", .0.message)]
    AlreadyExists(#[source] Box<Status>),
    /// The namespace is terminating, so creates in it fail and should not be retried.
    #[error("{}", .0.message)]
    Terminating(#[source] Box<Status>),
    /// The API server rejected the request, and would reject the same request again. Retry with backoff.
    #[error("{}", .0.message)]
    Rejected(#[source] Box<Status>),
    /// The API server is unreachable or overloaded, or a webhook has failed. Retry with backoff.
    #[error("{}", unavailable_message(.0))]
    Unavailable(#[source] kube::Error),
    /// An object could not be decoded, or lacks a field that every stored object has.
    #[error("malformed object: {0}")]
    Broken(#[from] serde_json::Error),
    /// The configuration is invalid.
    #[error("invalid configuration: {0}")]
    Config(&'static str),
    /// Reconciliation has to wait for time to pass or for another component: requeue with backoff.
    #[error("{0}")]
    Pending(String),
    /// A reconcile or a task of the manager panicked, which is a bug. Holds the panic's message.
    #[error("the controller panicked: {0}")]
    Panicked(String),
    /// A custom controller's own error, from [`Error::custom`]. It is logged with its sources, and retried with
    /// backoff.
    #[error("{0}")]
    Custom(#[from] Box<dyn std::error::Error + Send + Sync>),
}

impl From<InvalidElectionConfig> for Error {
    fn from(invalid: InvalidElectionConfig) -> Self {
        Self::Config(invalid.0)
    }
}

impl From<kube::Error> for Error {
    fn from(error: kube::Error) -> Self {
        match error {
            kube::Error::Api(status) => Self::from_status(status),
            kube::Error::SerdeError(error) => Self::Broken(error),
            other => Self::Unavailable(other),
        }
    }
}

impl Error {
    /// Wraps an error of the caller, or a message, for [`observe`](crate::runner::Reconcile::observe) to return.
    ///
    /// ```
    /// use std::{error::Error as _, num::ParseIntError};
    ///
    /// let error = "eighty".parse::<u16>().map_err(kube_ctrl::Error::custom).unwrap_err();
    /// assert!(error.source().is_some_and(|source| source.is::<ParseIntError>()));
    /// ```
    pub fn custom(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self::Custom(error.into())
    }

    fn from_status(status: Box<Status>) -> Self {
        match (status.code, status.reason.as_str()) {
            (409, "AlreadyExists") => Self::AlreadyExists(status),
            (409, _) => Self::Conflict(status),
            (404, _) => Self::NotFound(status),
            (403, _) if is_namespace_terminating(&status) => Self::Terminating(status),
            (429 | 500.., _) => Self::Unavailable(kube::Error::Api(status)),
            _ => Self::Rejected(status),
        }
    }

    /// Whether this is a 404 Not Found error.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::NotFound(_))
    }

    /// Whether a retry is likely to succeed. A 500 does not count, since a broken webhook causes it indefinitely.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, Self::Conflict(_)) || outage::is_unavailable(self)
    }
}

/// Combines the outcomes of concurrent actions. The first transient error wins, so that a permanent error never
/// hides that a retry would make progress.
pub(crate) fn combine_outcomes(first: Result<()>, next: Result<()>) -> Result<()> {
    match (first, next) {
        (Err(first), Err(next)) if next.is_transient() && !first.is_transient() => Err(next),
        (first, next) => first.and(next),
    }
}

fn unavailable_message(error: &kube::Error) -> &str {
    match error {
        kube::Error::Api(status) if !status.message.is_empty() => &status.message,
        _ => "the API server is unavailable",
    }
}

fn is_namespace_terminating(status: &Status) -> bool {
    let Some(details) = &status.details else { return false };
    details.causes.iter().any(|cause| cause.reason == "NamespaceTerminating")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(code: u16) -> Error {
        kube::Error::Api(Box::new(Status { code, ..Status::default() })).into()
    }

    #[test]
    fn only_conflicts_and_outages_are_transient() {
        for (code, expected) in [(409, true), (429, true), (503, true), (403, false), (500, false)] {
            assert_eq!(error(code).is_transient(), expected, "{code}");
        }
    }

    #[test]
    fn permanent_error_does_not_hide_transient_error() {
        for (first, next) in [(403, 409), (503, 403)] {
            assert!(combine_outcomes(Err(error(first)), Err(error(next))).unwrap_err().is_transient());
        }
    }
}
