//! Imports images from OCI layout directories, OCI archives and `docker save` archives.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use futures::future::BoxFuture;
use kube_node_seam::progress::{ByteCountingReader, LayerByteCounter, Progress};
use kube_node_seam::{Error, Result};
use tokio_util::sync::CancellationToken;

use super::layer::{contains_any, extract};
use super::layout::{self, OciLayoutImage};
use super::record::Image;
use super::scratch::ScratchDir;
use super::stack::{LayerArchive, LayerExtractor, LayerSource, StagedLayer, UnpackError, UnpackedImage};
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
            tracing::debug!(path = key, "skipped an image source that is unchanged since its last import");
            return Ok(Vec::new());
        }

        let progress = Progress::default();
        let images = if path.is_dir() {
            self.load_folder(path, path, &progress).await?
        } else {
            let archive = File::open(path).map_err(Error::io(format!("read {key}")))?;
            self.load(archive, path, &progress).await?
        };

        let store = self.clone();
        blocking(move || {
            store.update_index(|index| {
                // Forget the sources that were deleted, so that the index does not grow without bound.
                index.sources.retain(|source, _| Path::new(source).exists());
                index.sources.insert(key, fingerprint);
            })
        })
        .await?;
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

        // The thread would otherwise go on extracting after a cancelled import.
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

        // Dropping the directory would remove it too, but only in the background.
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
        let file_name = origin.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let dir = dir.to_owned();
        let listing = blocking(move || Ok(layout::images(&dir, &file_name)))
            .await
            .map_err(|error| import_error(origin, error))?;
        let found = listing.map_err(|error| import_error(origin, error))?;

        let mut images = Vec::new();
        for image in found {
            let image =
                self.load_image(image, progress).await.map_err(|error| import_error(origin, error))?;
            images.push(image);
        }
        Ok(images)
    }

    /// Checks that an archive is a complete tar file with an index of images. Extracts nothing. Blocks.
    ///
    /// # Errors
    /// Fails if the archive cannot be read to its end, or has neither `manifest.json` nor `index.json`.
    pub fn check_archive(archive: impl Read, origin: &Path) -> Result<()> {
        let has_index = contains_any(archive, &["manifest.json", "index.json"])
            .map_err(|error| extraction_error(origin, error))?;
        if !has_index {
            let error = io::Error::other("it has neither manifest.json nor index.json");
            return Err(extraction_error(origin, error));
        }
        Ok(())
    }

    async fn load_image(&self, found: OciLayoutImage, progress: &Progress) -> Result<Image, UnpackError> {
        let mut sources: Vec<Box<dyn LayerSource>> = Vec::new();
        for path in found.layers {
            sources.push(Box::new(LocalLayer { path, progress: LayerByteCounter::default() }));
        }
        let UnpackedImage { mut image, leases } =
            self.unpack_layers(&found.config, sources, progress).await?;

        image.imported = true;
        for name in found.names {
            if name.contains('@') {
                image.digests.insert(name);
            } else {
                image.tags.insert(name);
            }
        }

        let store = self.clone();
        let image = blocking(move || {
            // The task outlives a cancelled import, so it holds the leases itself.
            let _leases = leases;
            store.add(image.clone())?;
            Ok(image)
        })
        .await?;
        Ok(image)
    }
}

fn import_error(origin: &Path, cause: impl Display) -> Error {
    Error::Failed(format!("import {}: {cause}", origin.display()))
}

/// Blames the archive for a failed extraction, unless the error comes from the host, such as a full disk.
fn extraction_error(origin: &Path, source: io::Error) -> Error {
    let is_host_error = source.raw_os_error().is_some() || source.kind() == io::ErrorKind::StorageFull;
    let hint = if is_host_error { "" } else { ": not an image archive" };
    Error::Io { operation: format!("import {}{hint}", origin.display()), source }
}

impl LayerArchive for ByteCountingReader<File> {}

/// A layer blob in a local file.
struct LocalLayer {
    path: PathBuf,
    progress: LayerByteCounter,
}

impl LayerSource for LocalLayer {
    fn register_progress(&self, progress: &Progress) {
        // An unreadable file is reported when it is extracted.
        let size = fs::metadata(&self.path).map_or(0, |metadata| metadata.len());
        progress.add(self.progress.clone(), size);
    }

    fn extract<'a>(
        &'a self,
        extractor: &'a LayerExtractor<'a>,
    ) -> BoxFuture<'a, Result<StagedLayer, UnpackError>> {
        Box::pin(async move {
            let _permit = extractor.acquire_permits().await;
            let file = File::open(&self.path).map_err(Error::io(format!("read {}", self.path.display())))?;
            let archive = ByteCountingReader(file, self.progress.clone());
            extractor.extract(archive).await.map_err(UnpackError::Local)
        })
    }
}

/// Returns a change-detection fingerprint (size and mtime) of an archive, or of a directory's index file.
pub(super) fn source_fingerprint(path: &Path) -> io::Result<String> {
    let metadata = if path.is_dir() {
        fs::metadata(path.join("index.json")).or_else(|_| fs::metadata(path.join("manifest.json")))?
    } else {
        fs::metadata(path)?
    };
    Ok(format!("{} {}.{}", metadata.len(), metadata.mtime(), metadata.mtime_nsec()))
}
