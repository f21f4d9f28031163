//! Logs of orphaned pods.

use std::{
    io,
    path::{Path, PathBuf},
};

/// How many pods' logs are removed at once; what is more waits for the next time.
const MOST: usize = 500;

/// Removes the log directories of pods that do not exist any more. Returns before everything is removed.
pub(in crate::agent) fn remove_orphans(folders: impl Iterator<Item = PathBuf>) {
    let orphans: Vec<PathBuf> = folders.take(MOST).collect();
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
