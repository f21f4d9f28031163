//! The on-disk image index and its recovery.
//!
//! The index is `images.json`. Each image's entry is also written to its own file in `records/`, because
//! nothing else on disk holds an image's names. If the index is corrupt or missing, it is rebuilt from the
//! records of the images whose layers still exist.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use kube_node_host::files;
use serde::{Deserialize, Serialize};

use super::file_names::is_record;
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
        let mut index = stored.clone().unwrap_or_else(|| Self::rebuild_from_records(&dir.join(RECORDS_DIR)));
        index.drop_incomplete_images(&dir.join("layers"));
        let stored = stored.unwrap_or_default();
        if stored == index {
            index.write_records(dir, &stored);
        } else if let Err(error) = index.save(dir, &stored) {
            tracing::warn!(%error, "failed to write the image index");
        }
        Ok(index)
    }

    /// Writes the image index, and the per-image files in `records/` that changed since `before`.
    pub(super) fn save(&self, dir: &Path, before: &Self) -> io::Result<()> {
        files::write_json(&dir.join(INDEX_FILE), self)?;
        self.write_records(dir, before);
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
            other.imported &= !(had_tags && other.tags.is_empty()) || other.id == image.id;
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

    fn rebuild_from_records(records: &Path) -> Self {
        let mut found: Vec<((i64, i64), Self)> = Vec::new();
        for entry in std::fs::read_dir(records).into_iter().flatten().flatten() {
            let path = entry.path();
            if entry.file_name().to_str().is_some_and(is_record)
                && let (Ok(Some(record)), Ok(meta)) = (files::read_json(&path), entry.metadata())
            {
                found.push(((meta.mtime(), meta.mtime_nsec()), record));
            }
        }
        // If several per-image files in `records/` have the same tag, the most recently written file wins.
        found.sort_by_key(|(written, _)| *written);
        let mut index = Self::default();
        for (_, record) in found {
            index.layers.extend(record.layers);
            record.images.into_iter().for_each(|image| index.add(image));
        }
        if !index.images.is_empty() {
            tracing::warn!(images = index.images.len(), "rebuilt the image index from the image records");
        }
        index
    }

    /// Drops images with missing layers, so that they are pulled or imported again.
    fn drop_incomplete_images(&mut self, layers: &Path) {
        let exists = |layer: &String| layers.join(ImageStore::layer_name(layer)).is_dir();
        let is_incomplete = |image: &mut Image| !image.layers.iter().all(exists);
        for image in self.images.extract_if(.., is_incomplete) {
            tracing::warn!(id = image.id, names = ?image.tags, "dropped an image with missing layers");
            // Clear the fingerprints of imported archives, or unchanged archives would not be reimported.
            self.sources.clear();
        }
        self.layers.retain(|layer, _| exists(layer));
    }

    /// Writes each image's file in `records/`. Failures are only logged, because these files are needed only
    /// if the index is corrupt too.
    fn write_records(&self, dir: &Path, before: &Self) {
        let write = |image: &Image| {
            let path = record_path(dir, image);
            if before.images.contains(image) && path.exists() {
                return Ok(());
            }
            let layers = self.layers.iter().filter(|(layer, _)| image.layers.contains(layer));
            let layers = layers.map(|(layer, size)| (layer.clone(), *size)).collect();
            files::write_json(&path, &Self { images: vec![image.clone()], sources: BTreeMap::new(), layers })
        };
        let written = std::fs::create_dir_all(dir.join(RECORDS_DIR))
            .and_then(|()| self.images.iter().try_for_each(write));
        if let Err(error) = written {
            tracing::warn!(%error, "failed to write an image record");
        }
        for removed in
            before.images.iter().filter(|image| self.images.iter().all(|other| other.id != image.id))
        {
            let _ignored = std::fs::remove_file(record_path(dir, removed));
        }
    }
}

fn record_path(dir: &Path, image: &Image) -> PathBuf {
    dir.join(RECORDS_DIR).join(format!("{}.json", ImageStore::layer_name(&image.id)))
}

#[cfg(test)]
mod tests;
