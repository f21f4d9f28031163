//! The error of a connection to an API server.

use std::error::Error;
use std::fmt;

use kube_cluster_compose::explained;
use tower::BoxError;

/// The error for an API server that could not be reached.
#[derive(Debug)]
pub(crate) struct UnreachableError {
    pub(crate) server: String,
    pub(crate) source: BoxError,
}

impl fmt::Display for UnreachableError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Skips the outermost error, in which the HTTP library only names the failed step.
        let first: &(dyn Error + 'static) = &*self.source;
        let cause = explained(first.source().unwrap_or(first));
        write!(f, "no answer from {}: {cause}", self.server)
    }
}

impl Error for UnreachableError {}
