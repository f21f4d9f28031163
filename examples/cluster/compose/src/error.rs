//! The error types of a cluster.

use std::fmt;

/// The result of this crate's fallible operations.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A boxed error of any type, with a human-readable message.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// An error from starting or running a cluster, or from a step of a test.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A component failed to start, or failed while running.
    #[error("{component}: {source}")]
    #[non_exhaustive]
    Component {
        /// The component's upstream name, such as `kube-scheduler`.
        component: &'static str,
        /// The error that the component returned.
        source: Failure,
    },
    /// A request to the API server failed.
    #[error(transparent)]
    Api(Box<kube::Error>),
    /// A manifest or an argument is invalid. The message says where.
    #[error("{0}")]
    Invalid(String),
    /// A wait timed out. The message includes the conditions and Events of the affected objects.
    #[error("{0}")]
    Timeout(String),
    /// A wait ended early because its object can never become ready, as with a failed Job. The message includes
    /// the same details as that of a timeout.
    #[error("{0}")]
    Failed(String),
}

impl Error {
    /// Returns a closure for `map_err` that attributes an error to `component`.
    pub(crate) fn for_component<E: Into<Failure>>(component: &'static str) -> impl FnOnce(E) -> Self {
        move |source| Self::Component { component, source: source.into() }
    }
}

impl From<kube::Error> for Error {
    fn from(error: kube::Error) -> Self {
        Self::Api(Box::new(error))
    }
}

/// Delegates to `Display`, because a test that returns the error prints it with `Debug`, and escaped newlines
/// would make the report unreadable.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Formats an error and its chain of sources on one line, omitting repeated messages.
pub fn explained(error: &(dyn std::error::Error + 'static)) -> String {
    kube_shared_base::error_chain(error)
}
