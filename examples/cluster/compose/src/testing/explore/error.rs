//! The error of an exploration.

use std::fmt;

use super::Report;

/// An error from [`Explorer::run`](super::Explorer::run).
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum ExploreError {
    /// The operator misbehaved. The report has at least one finding.
    #[error("{0}")]
    Failed(Report),
    /// The exploration could not run, for example because a manifest is invalid.
    #[error(transparent)]
    Setup(#[from] crate::Error),
}

/// Delegates to `Display`, so that `unwrap` prints a readable report.
impl fmt::Debug for ExploreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
