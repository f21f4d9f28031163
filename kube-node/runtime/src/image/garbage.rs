//! Garbage collection of unused layers and downloads.

use std::collections::BTreeSet;
use std::fs::{self, DirEntry};
use std::path::Path;
use std::time::Duration;

use kube_node_seam::Result;

use super::store::{ImageStore, blocking};

/// How long an interrupted download is kept for another attempt.
pub(super) const KEEP_DOWNLOADS: Duration = Duration::from_secs(24 * 3600);

impl ImageStore {
    /// Removes the layers that neither an image, nor a pull or import under way, nor `in_use` (folder names) needs, and interrupted downloads.
    ///
    /// # Errors
    /// When the list of images cannot be written.
    pub async fn collect_garbage(&self, in_use: BTreeSet<String>) -> Result<()> {
        let store = self.clone();
        blocking(move || {
            store.prune_downloads(Duration::ZERO);
            let unused = entries(&store.layers_dir()).filter(|(name, _)| !in_use.contains(name));
            unused.for_each(|(name, entry)| store.remove_layer(&name, &entry.path()));
            store.change(|index| index.layers.retain(|layer, _| store.layer_dir(layer).is_dir()))
        })
        .await
    }

    /// The folder is moved away first: one that is half deleted must not pass for a layer.
    fn remove_layer(&self, name: &str, folder: &Path) {
        let away = self.tmp("garbage");
        let moved = || !self.is_layer_of_image(name) && fs::rename(folder, &away).is_ok();
        if self.leases().unless_held(name, moved) == Some(true) {
            // On a full disk the removal matters more than its order after a power cut.
            let _unsynced = kube_node_host::files::sync_parent(folder);
            let _busy = fs::remove_dir_all(&away);
        }
    }

    /// Removes the downloads that no pull has now or has written to for so long. Blocks.
    pub(super) fn prune_downloads(&self, age: Duration) {
        let is_old = |entry: &DirEntry| {
            let written = entry.metadata().and_then(|meta| meta.modified());
            written.ok().and_then(|written| written.elapsed().ok()).is_none_or(|since| since >= age)
        };
        for (name, entry) in entries(&self.downloads_dir()).filter(|(_, entry)| is_old(entry)) {
            self.blobs().unless_held(&name, || fs::remove_file(entry.path()));
        }
    }
}

fn entries(folder: &Path) -> impl Iterator<Item = (String, DirEntry)> + use<> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry))
}

/// The bytes of the files below a folder.
pub(super) fn measure(folder: &Path) -> u64 {
    let (mut bytes, mut folders) = (0, vec![folder.to_owned()]);
    while let Some(folder) = folders.pop() {
        for (_, entry) in entries(&folder) {
            match entry.metadata() {
                Ok(meta) if meta.is_dir() => folders.push(entry.path()),
                meta => bytes += meta.map_or(0, |meta| meta.len()),
            }
        }
    }
    bytes
}
