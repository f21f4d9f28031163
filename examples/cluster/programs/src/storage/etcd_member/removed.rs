//! Records a member's removal on disk, so that it stays removed even if no peer is reachable.

use std::path::Path;

use kube_cluster_compose::Failure;

use crate::storage::kubeconfig;

/// The name of the marker file in the member's data directory.
const MARKER: &str = "REMOVED";

/// The error that stops a removed member from starting.
#[derive(Debug, thiserror::Error)]
#[error(
    "the member has been permanently removed from the cluster: add a new one with an empty data directory"
)]
pub struct MemberRemovedError;

impl MemberRemovedError {
    pub(crate) fn mark(dir: &Path) -> Result<(), Failure> {
        Ok(kubeconfig::replace(&dir.join(MARKER), &format!("{Self}\n"))?)
    }

    /// Fails if `dir` contains the removal marker.
    pub fn check(dir: &Path) -> Result<(), Self> {
        if dir.join(MARKER).exists() { Err(Self) } else { Ok(()) }
    }
}
