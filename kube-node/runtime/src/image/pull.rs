//! Pulls images from registries.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use kube_node_seam::image_name::digest_name;
use kube_node_seam::progress::{LayerByteCounter, Progress};
use kube_node_seam::{Error, RegistryAuth, Result};

use super::disk_space::is_disk_full;
use super::document::Descriptor;
use super::gc::DOWNLOAD_RETENTION;
use super::registry::{BlobDownload, ImageReference, PullEndpoints, RegistryError, ResolvedReference};
use super::stack::{LayerExtractor, LayerSource, MAX_LAYERS, StagedLayer, UnpackError, UnpackedImage};
use super::store::{ImageStore, blocking};

/// State shared by concurrent pulls of one manifest. One pull does the work while the others follow its progress.
#[derive(Debug, Default)]
pub(super) struct InFlightPull {
    lock: tokio::sync::Mutex<()>,
    progress: Progress,
}

impl ImageStore {
    /// Pulls the image with this normalized name, and returns its ID.
    pub(super) async fn pull_from_registry(&self, name: &str, auth: Option<&RegistryAuth>) -> Result<String> {
        // Each caller resolves the manifest with its own credentials before it may share another pull's work.
        let reference = ImageReference::parse(name)?;
        let sources =
            self.registries().sources(&reference, auth).await.map_err(|error| error.into_pull_error(name))?;
        let resolved = sources.resolve().await.map_err(|error| error.into_pull_error(name))?;

        let by_digest = digest_name(name, &resolved.digest);
        let pull = self.pulls().get_or_insert_with(&by_digest, InFlightPull::default);
        pull.progress.register();
        let _guard = pull.lock.lock().await;

        // The image may be present under another tag, or the previous holder of the lock may have pulled it.
        if let Some(image) = self.get(&by_digest) {
            let still_exists = self.tag(&image, tags_for(name)).await?;
            if still_exists {
                tracing::debug!(
                    image = name,
                    id = image.id,
                    "the image is up to date, skipping the download"
                );
                return Ok(image.id);
            }
        }

        // A failed pull of the same manifest may have left its layers in the total.
        pull.progress.clear();
        let fetched = self.fetch(reference.registry(), &sources, resolved, &pull.progress).await;
        let UnpackedImage { mut image, leases } = fetched.map_err(|error| pull_error(name, error))?;
        image.tags = tags_for(name);
        image.digests = BTreeSet::from([by_digest]);

        let store = self.clone();
        blocking(move || {
            // The task outlives a cancelled pull, so it holds the leases itself.
            let _leases = leases;
            store.prune_downloads(DOWNLOAD_RETENTION);

            let id = image.id.clone();
            store.add(image)?;
            Ok(id)
        })
        .await
    }

    /// Downloads and unpacks the missing layers of a resolved image.
    async fn fetch(
        &self,
        registry: &str,
        sources: &PullEndpoints<'_>,
        resolved: ResolvedReference,
        progress: &Progress,
    ) -> Result<UnpackedImage, UnpackError> {
        let (manifest, config) = sources.manifest_and_config(resolved).await?;
        if manifest.layers.len() > MAX_LAYERS {
            return Err(UnpackError::TooManyLayers);
        }

        let mut layers: Vec<Box<dyn LayerSource + '_>> = Vec::new();
        for descriptor in &manifest.layers {
            let file = BlobDownload::file_name(descriptor)?;
            let blob =
                self.blobs().get_or_insert_with(&file, || BlobFile::new(self.downloads_dir().join(&file)));
            layers.push(Box::new(RemoteLayer { store: self, registry, sources, descriptor, blob }));
        }
        let unpacked = self.unpack_layers(&config, layers, progress).await;

        // Downloads that are kept for resuming would keep the disk full.
        if let Err(UnpackError::Local(error)) = &unpacked
            && is_disk_full(error)
        {
            let store = self.clone();
            // If the task fails, the next garbage collection prunes them.
            let _ = tokio::task::spawn_blocking(move || store.prune_downloads(Duration::ZERO)).await;
        }
        unpacked
    }
}

/// A blob file in `downloads/`. It is kept after a failed pull, so that the next pull can resume it, unless the
/// image does not fit on the disk.
#[derive(Debug)]
pub(super) struct BlobFile {
    path: PathBuf,
    /// Held by the pull that is downloading the blob.
    write_lock: tokio::sync::Mutex<()>,
    progress: LayerByteCounter,
    /// Whether a layer was extracted from the file, so that it is deleted when the last pull is done with it.
    is_extracted: AtomicBool,
}

impl BlobFile {
    fn new(path: PathBuf) -> Self {
        Self {
            path,
            write_lock: tokio::sync::Mutex::default(),
            progress: LayerByteCounter::default(),
            is_extracted: AtomicBool::new(false),
        }
    }
}

impl Drop for BlobFile {
    fn drop(&mut self) {
        if *self.is_extracted.get_mut() {
            // If the file cannot be removed here, garbage collection prunes it later.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

/// A layer blob in a registry.
struct RemoteLayer<'a> {
    store: &'a ImageStore,
    registry: &'a str,
    sources: &'a PullEndpoints<'a>,
    descriptor: &'a Descriptor,
    blob: Arc<BlobFile>,
}

impl RemoteLayer<'_> {
    /// Downloads the blob and extracts it. Both run at the same time, unless too many other layers do so.
    async fn download_and_extract(
        &self,
        extractor: &LayerExtractor<'_>,
    ) -> Result<StagedLayer, RegistryError> {
        let (download, reader) =
            BlobDownload::open(self.descriptor, &self.blob.path, self.blob.progress.clone()).await?;

        let Some(_streaming) = self.store.download_limits().try_stream() else {
            self.download(download).await?;
            let _permit = self.store.extraction_permits().acquire().await;
            return extractor.extract(reader).await.map_err(RegistryError::Local);
        };

        // Only a full disk ends the download. After any other extraction error it goes on, because a digest
        // mismatch may show the cause. So the other errors are nested in `Ok`, where `try_join!` ignores them.
        let downloading = async { Ok(self.download(download).await) };
        let extracting = async {
            match extractor.extract(reader).await {
                Err(error) if is_disk_full(&error) => Err(RegistryError::Local(error)),
                extracted => Ok(extracted),
            }
        };
        let (downloaded, extracted) = tokio::try_join!(downloading, extracting)?;
        downloaded?;
        extracted.map_err(RegistryError::Local)
    }

    /// Completes and verifies a download. It is consumed, so that a failure also ends its reader.
    async fn download(&self, mut download: BlobDownload) -> Result<(), RegistryError> {
        self.sources.fetch_blob(&mut download).await?;
        download.verify()
    }
}

impl LayerSource for RemoteLayer<'_> {
    fn register_progress(&self, progress: &Progress) {
        progress.add(self.blob.progress.clone(), self.descriptor.size.unwrap_or_default());
    }

    fn extract<'a>(
        &'a self,
        extractor: &'a LayerExtractor<'a>,
    ) -> BoxFuture<'a, Result<StagedLayer, UnpackError>> {
        Box::pin(async move {
            let _guard = self.blob.write_lock.lock().await;
            let _permit = extractor.acquire_download_permits(self.registry).await;
            let is_resumed = self.blob.path.exists();
            let mut result = self.download_and_extract(extractor).await;

            // The resumed download failed verification and was deleted, perhaps corrupted by a power loss.
            if result.is_err() && is_resumed && !self.blob.path.exists() {
                tracing::debug!(
                    digest = self.descriptor.digest,
                    "a resumed download was corrupt, starting over"
                );
                result = self.download_and_extract(extractor).await;
            }

            let staged = result?;
            self.blob.is_extracted.store(true, Ordering::Relaxed);
            Ok(staged)
        })
    }
}

/// Converts an error to the pull error for the image `name`.
fn pull_error(name: &str, error: UnpackError) -> Error {
    match error {
        UnpackError::Registry(error) => error.into_pull_error(name),
        other => RegistryError::Content(other.to_string()).into_pull_error(name),
    }
}

/// Returns `name` as the only tag, or no tags if it is a digest reference.
fn tags_for(name: &str) -> BTreeSet<String> {
    if name.contains('@') { BTreeSet::new() } else { BTreeSet::from([name.to_owned()]) }
}

#[cfg(test)]
mod tests;
