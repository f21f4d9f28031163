//! Removes the logs of orphaned pods.

use std::{
    io,
    path::{Path, PathBuf},
};

/// The maximum number of log directories removed per call. The rest wait for the next cleanup.
const MAX_DIRS_PER_CLEANUP: usize = 500;

/// Removes the log directories of deleted pods in the background.
pub(in crate::agent) fn remove_orphans(dirs: impl Iterator<Item = PathBuf>) {
    let orphans: Vec<PathBuf> = dirs.take(MAX_DIRS_PER_CLEANUP).collect();
    if !orphans.is_empty() {
        tokio::task::spawn_blocking(move || orphans.iter().for_each(|path| remove(path)));
    }
}

fn remove(path: &Path) {
    match std::fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!(path = %path.display(), %error, "failed to remove orphaned pod logs");
        }
        _ => tracing::debug!(path = %path.display(), "removed orphaned pod logs"),
    }
}
