//! Records the containers that are stopped because their node stops.
//!
//! Many programs exit with 0 on SIGTERM, although they have not finished their work. A kubelet that did not know
//! of the signal would complete their Job. Removing the container would hide the exit code too, but it would
//! lose the logs, and the node may be gone before that.

use std::{fs::File, path::PathBuf};

use crate::{
    Error,
    host::blocking::blocking,
    seam::{ContainerReason, ContainerStatus},
};

/// The part of a marker's name that follows the attempt number.
pub(super) const MARKER_EXTENSION: &str = "interrupted";
/// The exit code of a process that SIGTERM has ended.
const SIGTERM_EXIT_CODE: i32 = 143;

/// Records a container before it is told to stop. A failure is logged.
pub(crate) async fn record(container: &ContainerStatus) {
    let Some(path) = marker(container) else { return };

    let created =
        blocking(move || File::create(&path).map_err(Error::io(format!("create {}", path.display())))).await;
    if let Err(error) = created {
        tracing::warn!(%error, "failed to mark a container as interrupted, so it may count as completed");
    }
}

/// Returns whether [`record`] was called for a container, possibly by an earlier kubelet.
pub(crate) async fn is_recorded(container: &ContainerStatus) -> bool {
    let Some(path) = marker(container) else { return false };
    blocking(move || Ok(path.exists())).await.unwrap_or_default()
}

/// Returns the path of an empty file, which even a full disk usually has room for. It lies beside the log, because
/// the pod's directory is removed as soon as the pod has failed.
fn marker(container: &ContainerStatus) -> Option<PathBuf> {
    if container.log_path.is_empty() {
        return None;
    }

    // The ID is needed because a static pod's attempts may start from zero again.
    let id = container.id.0.replace('/', "_");
    Some(container.log_path.with_extension(format!("{MARKER_EXTENSION}.{id}")))
}

/// Turns the successful exit of an interrupted container into a failure.
pub(crate) fn mark_failed(container: &mut ContainerStatus) {
    container.exit_code = SIGTERM_EXIT_CODE;
    container.reason = ContainerReason::Error;
    "The node's shutdown stopped the container, which exited with 0".clone_into(&mut container.message);
}
