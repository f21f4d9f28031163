//! Imports images from OCI layout directories, OCI archives and `docker save` archives.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use futures::future::BoxFuture;
use kube_node_seam::progress::{ByteCountingReader, LayerByteCounter, Progress};
use kube_node_seam::{Error, Result};
use tokio_util::sync::CancellationToken;

use super::index::ImageIndex;
use super::layer::{contains_any, extract};
use super::layout::{self, OciLayoutImage};
use super::record::Image;
use super::scratch::ScratchDir;
use super::stack::{LayerArchive, LayerExtractor, LayerSource, StagedLayer};
use super::store::{ImageStore, blocking};

impl ImageStore {
    /// Imports the images in an OCI layout directory or an archive and returns their IDs. Returns no IDs if
    /// the source is unchanged since its last import.
    ///
    /// # Errors
    /// Fails if the path is neither an OCI layout nor an image archive, or on a digest mismatch.
    pub async fn import(&self, path: &Path) -> Result<Vec<String>> {
        let key = path.display().to_string();
        let fingerprint = source_fingerprint(path).map_err(Error::io(format!("read {key}")))?;
        if self.import_fingerprint(&key).as_ref() == Some(&fingerprint) {
            return Ok(Vec::new());
        }
        let progress = Progress::default();
        let images = match path.is_dir() {
            true => self.load_folder(path, path, &progress).await?,
            false => {
                self.load(File::open(path).map_err(Error::io(format!("read {key}")))?, path, &progress)
                    .await?
            }
        };
        let store = self.clone();
        let record = move |index: &mut ImageIndex| {
            index.sources.retain(|source, _| Path::new(source).exists());
            index.sources.insert(key, fingerprint);
        };
        blocking(move || store.update_index(record)).await?;
        Ok(images.into_iter().map(|image| image.id).collect())
    }

    /// Imports the images in a plain, gzip or Zstandard archive, which is read to its end on a blocking
    /// thread. `origin` identifies the archive in errors; an unnamed image is named `localhost/STEM` after
    /// its file stem.
    ///
    /// # Errors
    /// Fails if the archive has no image for the host platform, or on a digest mismatch.
    pub async fn load(
        &self,
        archive: impl Read + Send + 'static,
        origin: &Path,
        progress: &Progress,
    ) -> Result<Vec<Image>> {
        let scratch = ScratchDir::create(self.temp_path("import"))
            .map_err(Error::io("create a directory for the archive"))?;
        let limits = self.memory_limits();
        let cancel = CancellationToken::new();
        let _cancel_on_drop = cancel.clone().drop_guard();
        let (scratch, extracted) = blocking(move || {
            let extracted = extract(archive, scratch.path(), limits, &cancel);
            Ok((scratch, extracted))
        })
        .await?;
        let images = match extracted {
            Ok(_) => self.load_folder(scratch.path(), origin, progress).await,
            Err(error) => Err(extraction_error(origin, error)),
        };
        blocking(move || {
            scratch.remove();
            images
        })
        .await
    }

    /// Imports the images in an OCI layout or an extracted `docker save` archive, even if it is unchanged.
    /// See [`load`](Self::load) for `origin`.
    ///
    /// # Errors
    /// Fails in the same cases as [`load`](Self::load).
    pub async fn load_folder(&self, dir: &Path, origin: &Path, progress: &Progress) -> Result<Vec<Image>> {
        let failed = |error: Error| Error::Failed(format!("import {}: {error}", origin.display()));
        let stem = origin.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let dir = dir.to_owned();
        let read = move || layout::images(&dir, &stem).map_err(|error| Error::Failed(error.to_string()));
        let mut images = Vec::new();
        for parts in blocking(read).await.map_err(failed)? {
            images.push(self.load_parts(parts, progress).await.map_err(failed)?);
        }
        Ok(images)
    }

    /// Checks that an archive is a complete tar file with an index of images. Extracts nothing. Blocks.
    pub fn check_archive(archive: impl Read, origin: &Path) -> Result<()> {
        let cause = match contains_any(archive, &["manifest.json", "index.json"]) {
            Ok(true) => return Ok(()),
            Ok(false) => io::Error::other("it has neither manifest.json nor index.json"),
            Err(error) => error,
        };
        Err(extraction_error(origin, cause))
    }

    async fn load_parts(&self, parts: OciLayoutImage, progress: &Progress) -> Result<Image> {
        let local = |path| Box::new(LocalLayer(path, LayerByteCounter::default())) as Box<dyn LayerSource>;
        let sources = parts.layers.into_iter().map(local).collect();
        let (mut image, leases) = self.unpack_layers(&parts.config, sources, progress).await?;
        (image.digests, image.tags) = parts.names.into_iter().partition(|name| name.contains('@'));
        image.imported = true;
        let store = self.clone();
        blocking(move || {
            let _leases = leases;
            store.add(image.clone()).map(|()| image)
        })
        .await
    }
}

fn extraction_error(origin: &Path, error: io::Error) -> Error {
    let is_host_fault = error.raw_os_error().is_some() || error.kind() == io::ErrorKind::StorageFull;
    let cause = if is_host_fault { "" } else { ": not an image archive" };
    Error::io(format!("import {}{cause}", origin.display()))(error)
}

impl LayerArchive for ByteCountingReader<File> {}

/// A layer blob in a local file.
struct LocalLayer(PathBuf, LayerByteCounter);

impl LayerSource for LocalLayer {
    fn register_progress(&self, progress: &Progress) {
        progress.add(self.1.clone(), fs::metadata(&self.0).map_or(0, |meta| meta.len()));
    }

    fn extract<'a>(&'a self, extractor: &'a LayerExtractor<'a>) -> BoxFuture<'a, Result<StagedLayer>> {
        Box::pin(async move {
            let _permit = extractor.acquire_permits().await;
            let file = File::open(&self.0).map_err(Error::io(format!("read {}", self.0.display())))?;
            extractor.extract(ByteCountingReader(file, self.1.clone())).await
        })
    }
}

/// Returns a change-detection fingerprint (size and mtime) of an archive, or of a directory's index file.
pub(super) fn source_fingerprint(path: &Path) -> io::Result<String> {
    let meta = match path.is_dir() {
        true => {
            fs::metadata(path.join("index.json")).or_else(|_| fs::metadata(path.join("manifest.json")))?
        }
        false => fs::metadata(path)?,
    };
    Ok(format!("{} {}.{}", meta.len(), meta.mtime(), meta.mtime_nsec()))
}
