//! A member that was removed stays so, also when nobody is there to tell it again.

use std::path::Path;

use kube_cluster_compose::Failure;

use crate::kubeconfig;

/// In the member's data directory.
const MARKER: &str = "REMOVED";

/// Why a former member does not start.
#[derive(Debug, thiserror::Error)]
#[error(
    "the member has been permanently removed from the cluster: add a new one with an empty data directory"
)]
pub struct Removed;

impl Removed {
    pub(crate) fn mark(dir: &Path) -> Result<(), Failure> {
        Ok(kubeconfig::replace(&dir.join(MARKER), &format!("{Self}\n"))?)
    }

    /// Fails if `dir` has the mark.
    pub fn check(dir: &Path) -> Result<(), Self> {
        if dir.join(MARKER).exists() { Err(Self) } else { Ok(()) }
    }
}
