//! Garbage collection of unused image layers and partial downloads.
//!
//! Deletion is best effort: whatever cannot be deleted is found again by the next collection or the next start.

use std::collections::BTreeSet;
use std::fs::{self, DirEntry};
use std::path::Path;
use std::time::Duration;

use kube_node_host::files;
use kube_node_host::safe_dir::SafeDir;
use kube_node_seam::Result;

use super::file_names::{dir_entries, is_download, is_layer, is_scratch_dir};
use super::store::{ImageStore, blocking};

/// The time an interrupted download is kept so that a retry can resume it.
pub(super) const DOWNLOAD_RETENTION: Duration = Duration::from_secs(24 * 3600);

impl ImageStore {
    /// Removes interrupted downloads, and the layers that are not referenced by an image, by a pull or import
    /// in progress, or by `in_use` (layer directory names).
    ///
    /// # Errors
    /// Fails if the image index cannot be written.
    pub async fn collect_garbage(&self, in_use: BTreeSet<String>) -> Result<()> {
        let store = self.clone();
        blocking(move || {
            store.prune_downloads(Duration::ZERO);
            store.prune_layers(&in_use);
            store.update_index(|index| index.layers.retain(|layer, _| store.layer_dir(layer).is_dir()))
        })
        .await
    }

    fn prune_layers(&self, in_use: &BTreeSet<String>) {
        for entry in dir_entries(&self.layers_dir()) {
            let name = name_of(&entry);
            if is_layer(&name) && self.has_layer_file_type(&entry) && !in_use.contains(&name) {
                self.remove_layer_if_unused(&name, &entry.path());
            }
        }
    }

    /// Returns whether an entry is a directory, or a symlink in a store that links to shared layers.
    fn has_layer_file_type(&self, entry: &DirEntry) -> bool {
        let Ok(kind) = entry.file_type() else { return false };
        kind.is_dir() || (kind.is_symlink() && self.shared_layers().is_some())
    }

    /// Removes a layer that no image and no pull needs. Its directory is renamed first, so that a half-deleted
    /// one is never mistaken for a layer.
    fn remove_layer_if_unused(&self, name: &str, dir: &Path) {
        let trash = self.temp_path("garbage");

        // No pull can lease the layer between the check and the rename.
        let attempt = self.leases().run_if_unused(name, || {
            if self.is_layer_referenced(name) {
                return None;
            }
            Some(fs::rename(dir, &trash))
        });
        // No rename was attempted if a pull or an image still needs the layer.
        let Some(renamed) = attempt.flatten() else { return };
        if let Err(error) = renamed {
            tracing::debug!(layer = name, %error, "failed to move an unused layer aside, leaving it for the next collection");
            return;
        }

        // Ignore fsync errors: on a full disk, freeing space matters more than ordering after a power loss.
        let _ = files::sync_parent(dir);
        tracing::debug!(layer = name, "deleting an unused image layer");
        remove_tree(&trash);
    }

    /// Removes the downloads that no pull is using and that have not been written to for `max_age`. Blocks the
    /// thread.
    pub(super) fn prune_downloads(&self, max_age: Duration) {
        for entry in dir_entries(&self.downloads_dir()) {
            let name = name_of(&entry);
            if !is_download(&name) || age(&entry).is_some_and(|age| age < max_age) {
                continue;
            }

            let removed = self.blobs().run_if_unused(&name, || fs::remove_file(entry.path()));
            if let Some(Err(error)) = removed {
                tracing::debug!(file = name, %error, "failed to delete an interrupted download");
            }
        }
    }
}

/// Removes the leftovers of interrupted imports and pulls.
pub(super) fn remove_scratch_dirs(tmp: &Path) {
    for entry in dir_entries(tmp) {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) && is_scratch_dir(&name_of(&entry)) {
            remove_tree(&entry.path());
        }
    }
}

/// Returns the total size of the files under a directory, in bytes. Unreadable files count as empty.
pub(super) fn dir_size(dir: &Path) -> u64 {
    let mut bytes = 0;
    let mut pending = vec![dir.to_owned()];
    while let Some(dir) = pending.pop() {
        for entry in dir_entries(&dir) {
            let Ok(metadata) = entry.metadata() else { continue };
            if metadata.is_dir() {
                pending.push(entry.path());
            } else {
                bytes += metadata.len();
            }
        }
    }
    bytes
}

fn remove_tree(path: &Path) {
    if let Err(error) = SafeDir::remove_path(path) {
        tracing::debug!(path = %path.display(), %error, "failed to delete a directory, leaving it for the next start");
    }
}

/// Returns the time since a file was last written, if it can be determined.
fn age(entry: &DirEntry) -> Option<Duration> {
    let modified = entry.metadata().ok()?.modified().ok()?;
    modified.elapsed().ok()
}

fn name_of(entry: &DirEntry) -> String {
    entry.file_name().to_string_lossy().into_owned()
}
