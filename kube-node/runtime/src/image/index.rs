//! The list of images on disk, and how it is made again.
//!
//! The list is `images.json`. What it says about one image is also in `records/`, in a file per image, because nothing else on the disk knows an
//! image's names. When the list is damaged or gone, the records of the images whose layers are there make a new one.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use kube_node_host::files;
use serde::{Deserialize, Serialize};

use super::record::Image;
use super::store::ImageStore;

const LIST: &str = "images.json";
const RECORDS: &str = "records";

/// What images there are, and what is known about their parts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Index {
    pub(super) images: Vec<Image>,
    /// Imported files with what they looked like then, so that an unchanged one is not read again.
    pub(super) sources: BTreeMap<String, String>,
    /// Uncompressed sizes of layers.
    pub(super) layers: BTreeMap<String, u64>,
}

impl Index {
    /// Reads the list of the store in `dir`, or makes it again.
    pub(super) fn load(dir: &Path) -> io::Result<Self> {
        let known: Option<Self> = files::read_json(&dir.join(LIST))?;
        let mut index = known.clone().unwrap_or_else(|| Self::gather(&dir.join(RECORDS)));
        index.forget_incomplete(&dir.join("layers"));
        let known = known.unwrap_or_default();
        if known == index {
            index.write_records(dir, &known);
        } else if let Err(error) = index.save(dir, &known) {
            tracing::warn!(%error, "failed to write the image index");
        }
        Ok(index)
    }

    /// Writes what differs from `before`.
    pub(super) fn save(&self, dir: &Path, before: &Self) -> io::Result<()> {
        files::write_json(&dir.join(LIST), self)?;
        self.write_records(dir, before);
        Ok(())
    }

    /// Adds an image, or further names of one. A name leads to one image only: others lose it.
    pub(super) fn add(&mut self, image: Image) {
        for other in &mut self.images {
            let had_tags = !other.tags.is_empty();
            other.tags.retain(|tag| !image.tags.contains(tag));
            // What a newer import has replaced is garbage, also if it still has a digest.
            other.imported &= !(had_tags && other.tags.is_empty()) || other.id == image.id;
        }
        match self.images.iter_mut().find(|known| known.id == image.id) {
            Some(known) => {
                known.tags.extend(image.tags);
                known.digests.extend(image.digests);
                known.imported |= image.imported;
                known.layers = image.layers;
                // An earlier version has kept fewer fields of it.
                known.config = image.config;
            }
            None => self.images.push(image),
        }
        self.images.retain(|image| !image.tags.is_empty() || !image.digests.is_empty());
    }

    fn gather(records: &Path) -> Self {
        let mut found: Vec<((i64, i64), Self)> = Vec::new();
        for entry in std::fs::read_dir(records).into_iter().flatten().flatten() {
            let path = entry.path();
            if path.extension().is_some_and(|end| end == "json")
                && let (Ok(Some(record)), Ok(meta)) = (files::read_json(&path), entry.metadata())
            {
                found.push(((meta.mtime(), meta.mtime_nsec()), record));
            }
        }
        // A name that several claim belongs to the one that got it last.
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

    /// Forgets what has lost its layers, so that it is fetched or imported again.
    fn forget_incomplete(&mut self, layers: &Path) {
        let is_there = |layer: &String| layers.join(ImageStore::layer_name(layer)).is_dir();
        let lost = |image: &mut Image| !image.layers.iter().all(is_there);
        for image in self.images.extract_if(.., lost) {
            tracing::warn!(id = image.id, names = ?image.tags, "dropped an image with missing layers");
            // Files that have not changed are not read again.
            self.sources.clear();
        }
        self.layers.retain(|layer, _| is_there(layer));
    }

    /// Keeps a record of each image. One that cannot be written is missed only when the list is damaged too.
    fn write_records(&self, dir: &Path, before: &Self) {
        let write = |image: &Image| {
            let path = record_of(dir, image);
            if before.images.contains(image) && path.exists() {
                return Ok(());
            }
            let layers = self.layers.iter().filter(|(layer, _)| image.layers.contains(layer));
            let layers = layers.map(|(layer, size)| (layer.clone(), *size)).collect();
            files::write_json(&path, &Self { images: vec![image.clone()], sources: BTreeMap::new(), layers })
        };
        let written =
            std::fs::create_dir_all(dir.join(RECORDS)).and_then(|()| self.images.iter().try_for_each(write));
        if let Err(error) = written {
            tracing::warn!(%error, "failed to write an image record");
        }
        for gone in before.images.iter().filter(|image| self.images.iter().all(|other| other.id != image.id))
        {
            let _none = std::fs::remove_file(record_of(dir, gone));
        }
    }
}

fn record_of(dir: &Path, image: &Image) -> PathBuf {
    dir.join(RECORDS).join(format!("{}.json", ImageStore::layer_name(&image.id)))
}

#[cfg(test)]
mod tests;
