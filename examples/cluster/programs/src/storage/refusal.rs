//! The error of a check on a directory.

/// A directory's content or its lock does not allow the operation, even with force.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
#[non_exhaustive]
pub struct DirectoryRefusal(String);

impl DirectoryRefusal {
    /// Returns the refusal as a boxed error.
    pub fn because(cause: String) -> kube_cluster_compose::Failure {
        Box::new(Self(cause))
    }
}
