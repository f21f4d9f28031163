//! The on-disk image index and its recovery.
//!
//! The index is `images.json`. Each image's entry is also written to its own file in `records/`, because
//! nothing else on disk holds an image's names. If the index is corrupt or missing, it is rebuilt from the
//! records of the images whose layers still exist.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use kube_node_host::files;
use serde::{Deserialize, Serialize};

use super::file_names::{dir_entries, is_record};
use super::record::Image;
use super::store::ImageStore;

const INDEX_FILE: &str = "images.json";
const RECORDS_DIR: &str = "records";

/// The index of stored images, the archives and OCI layouts already imported, and layer sizes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct ImageIndex {
    pub(super) images: Vec<Image>,
    /// The fingerprint of each imported file at import time, so that unchanged files are skipped.
    pub(super) sources: BTreeMap<String, String>,
    /// The uncompressed size of each layer.
    pub(super) layers: BTreeMap<String, u64>,
}

impl ImageIndex {
    /// Loads the index of the image store in `dir`, rebuilding it from the per-image files in `records/` if
    /// necessary.
    pub(super) fn load(dir: &Path) -> io::Result<Self> {
        let stored: Option<Self> = files::read_json(&dir.join(INDEX_FILE))?;
        let mut index = match &stored {
            Some(stored) => stored.clone(),
            None => Self::rebuild_from_records(&dir.join(RECORDS_DIR)),
        };
        index.drop_incomplete_images(&dir.join("layers"));

        let stored = stored.unwrap_or_default();
        if stored == index {
            // A store of the first release has an index, but no records yet.
            index.update_records(dir, &stored);
        } else if let Err(error) = index.save(dir, &stored) {
            tracing::warn!(%error, "failed to write the image index, continuing with the one in memory");
        }
        Ok(index)
    }

    /// Writes the image index, and the per-image files in `records/` that changed since `before`.
    pub(super) fn save(&self, dir: &Path, before: &Self) -> io::Result<()> {
        files::write_json(&dir.join(INDEX_FILE), self)?;
        self.update_records(dir, before);
        Ok(())
    }

    /// Adds an image, or merges its names into an existing entry. A tag refers to only one image, so it is
    /// removed from any other.
    pub(super) fn add(&mut self, image: Image) {
        for other in &mut self.images {
            let had_tags = !other.tags.is_empty();
            other.tags.retain(|tag| !image.tags.contains(tag));

            // An imported image that loses its last tag becomes eligible for garbage collection, even if it
            // still has a digest.
            if had_tags && other.tags.is_empty() && other.id != image.id {
                other.imported = false;
            }
        }

        match self.images.iter_mut().find(|existing| existing.id == image.id) {
            Some(existing) => {
                existing.tags.extend(image.tags);
                existing.digests.extend(image.digests);
                existing.imported |= image.imported;
                existing.layers = image.layers;
                // Replace the stored image config, because older releases stored fewer of its fields.
                existing.config = image.config;
            }
            None => self.images.push(image),
        }

        self.images.retain(|image| !image.tags.is_empty() || !image.digests.is_empty());
    }

    /// Adds tags to the image with this ID. Returns `false` if there is no such image.
    pub(super) fn tag(&mut self, id: &str, tags: BTreeSet<String>) -> bool {
        let Some(image) = self.images.iter().find(|image| image.id == id).cloned() else { return false };
        self.add(Image { tags, ..image });
        true
    }

    fn rebuild_from_records(records_dir: &Path) -> Self {
        // An unreadable record costs only its own image, which is pulled or imported again.
        let mut records = Vec::new();
        for entry in dir_entries(records_dir) {
            if entry.file_name().to_str().is_some_and(is_record)
                && let Ok(Some(record)) = files::read_json::<Self>(&entry.path())
                && let Ok(modified) = entry.metadata().and_then(|metadata| metadata.modified())
            {
                records.push((modified, record));
            }
        }

        // If several per-image files in `records/` have the same tag, the most recently written file wins.
        records.sort_by_key(|(modified, _)| *modified);
        let mut index = Self::default();
        for (_, record) in records {
            index.layers.extend(record.layers);
            for image in record.images {
                index.add(image);
            }
        }

        if !index.images.is_empty() {
            tracing::warn!(images = index.images.len(), "rebuilt the image index from the image records");
        }
        index
    }

    /// Drops images with missing layers, so that they are pulled or imported again.
    fn drop_incomplete_images(&mut self, layers_dir: &Path) {
        let exists = |layer: &String| layers_dir.join(ImageStore::layer_name(layer)).is_dir();

        for image in self.images.extract_if(.., |image| !image.layers.iter().all(exists)) {
            tracing::warn!(id = image.id, names = ?image.tags, "dropped an image with missing layers");
            // Clear the fingerprints of imported archives, or unchanged archives would not be reimported.
            self.sources.clear();
        }
        self.layers.retain(|layer, _| exists(layer));
    }

    /// Brings `records/` up to date. Failures are only logged, because these files are needed only if the index
    /// is corrupt too.
    fn update_records(&self, dir: &Path, before: &Self) {
        if let Err(error) = self.write_changed_records(dir, before) {
            tracing::warn!(%error, "failed to write an image record, so a rebuilt index may lack the image");
        }

        for image in &before.images {
            let is_removed = self.images.iter().all(|other| other.id != image.id);
            if is_removed && let Err(error) = std::fs::remove_file(record_path(dir, image)) {
                tracing::debug!(id = image.id, %error, "failed to delete the record of a removed image");
            }
        }
    }

    fn write_changed_records(&self, dir: &Path, before: &Self) -> io::Result<()> {
        std::fs::create_dir_all(dir.join(RECORDS_DIR))?;
        for image in &self.images {
            let path = record_path(dir, image);
            if !before.images.contains(image) || !path.exists() {
                files::write_json(&path, &self.record_of(image))?;
            }
        }
        Ok(())
    }

    /// Returns an image's record, which is an index of only that image and its layers.
    fn record_of(&self, image: &Image) -> Self {
        let layers = self
            .layers
            .iter()
            .filter(|(layer, _)| image.layers.contains(layer))
            .map(|(layer, size)| (layer.clone(), *size))
            .collect();
        Self { images: vec![image.clone()], sources: BTreeMap::new(), layers }
    }
}

fn record_path(dir: &Path, image: &Image) -> PathBuf {
    dir.join(RECORDS_DIR).join(format!("{}.json", ImageStore::layer_name(&image.id)))
}

#[cfg(test)]
mod tests;
