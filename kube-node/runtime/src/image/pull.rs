//! Pulls images from registries.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use kube_node_seam::RegistryAuth;
use kube_node_seam::image_name::digest_name;
use kube_node_seam::progress::{LayerByteCounter, Progress};
use kube_node_seam::{Error, Result};

use super::disk_space::is_disk_full;
use super::document::ManifestOrIndex;
use super::gc::DOWNLOAD_RETENTION;
use super::registry::{BlobDownload, ImageReference, PullEndpoints, RegistryError, ResolvedReference};
use super::stack::{LayerExtractor, LayerSource, MAX_LAYERS, StagedLayer};
use super::store::{ImageStore, blocking};

/// State shared by concurrent pulls of one manifest. One pull does the work while the others follow its progress.
#[derive(Debug, Default)]
pub(super) struct InFlightPull {
    lock: tokio::sync::Mutex<()>,
    progress: Progress,
}

/// A blob file in `downloads/`. It is kept after a failed pull, so that the next pull can resume it, unless the
/// image does not fit on the disk.
#[derive(Debug)]
pub(super) struct BlobFile {
    path: PathBuf,
    write_lock: tokio::sync::Mutex<()>,
    meter: LayerByteCounter,
    is_extracted: AtomicBool,
}

impl Drop for BlobFile {
    fn drop(&mut self) {
        if *self.is_extracted.get_mut() {
            let _pruned_later = std::fs::remove_file(&self.path);
        }
    }
}

impl ImageStore {
    /// Pulls an image. Each caller resolves the manifest with its own credentials before it may share another
    /// pull's work.
    pub(super) async fn pull_from_registry(&self, name: &str, auth: Option<&RegistryAuth>) -> Result<String> {
        let reference = ImageReference::parse(name)?;
        let sources =
            self.registries().sources(&reference, auth).await.map_err(|error| error.into_pull_error(name))?;
        let resolved = sources.resolve().await.map_err(|error| error.into_pull_error(name))?;
        let by_digest = digest_name(name, &resolved.digest);
        let pull = self.pulls().get_or_insert_with(&by_digest, InFlightPull::default);
        pull.progress.register();
        let _guard = pull.lock.lock().await;
        if let Some(image) = self.get(&by_digest)
            && self.tag(&image, tags_for(name)).await?
        {
            return Ok(image.id);
        }
        pull.progress.clear();
        self.fetch(name, by_digest, (&sources, resolved), &pull.progress).await
    }

    async fn fetch(
        &self,
        name: &str,
        by_digest: String,
        (sources, resolved): (&PullEndpoints<'_>, ResolvedReference),
        progress: &Progress,
    ) -> Result<String> {
        let (manifest, config) =
            sources.manifest_and_config(resolved).await.map_err(|error| error.into_pull_error(name))?;
        if manifest.layers.len() > MAX_LAYERS {
            return Err(
                RegistryError::Content(format!("more than {MAX_LAYERS} layers")).into_pull_error(name)
            );
        }
        let registry = ImageReference::parse(name)?.registry().to_owned();
        let mut origins: Vec<Box<dyn LayerSource + '_>> = Vec::new();
        for layer in &manifest.layers {
            let file = BlobDownload::file_name(layer).map_err(|error| error.into_pull_error(name))?;
            let blob =
                self.blobs().get_or_insert_with(&file, || BlobFile::new(self.downloads_dir().join(&file)));
            origins.push(Box::new(RemoteLayer {
                store: self,
                name,
                registry: &registry,
                sources,
                layer,
                blob,
            }));
        }
        let unpacked = self.unpack_layers(&config, origins, progress).await;
        if unpacked.as_ref().is_err_and(is_disk_full) {
            let store = self.clone();
            let _pruned_later =
                tokio::task::spawn_blocking(move || store.prune_downloads(Duration::ZERO)).await;
        }
        let (mut image, leases) = unpacked.map_err(|error| with_image_name(name, error))?;
        image.tags = tags_for(name);
        image.digests = [by_digest].into();
        let store = self.clone();
        blocking(move || {
            let id = image.id.clone();
            let _leases = leases;
            store.prune_downloads(DOWNLOAD_RETENTION);
            store.add(image).map(|()| id)
        })
        .await
    }
}

impl BlobFile {
    fn new(path: PathBuf) -> Self {
        Self {
            path,
            write_lock: Default::default(),
            meter: LayerByteCounter::default(),
            is_extracted: false.into(),
        }
    }
}

/// A layer blob in a registry.
struct RemoteLayer<'a> {
    store: &'a ImageStore,
    name: &'a str,
    registry: &'a str,
    sources: &'a PullEndpoints<'a>,
    layer: &'a ManifestOrIndex,
    blob: Arc<BlobFile>,
}

impl RemoteLayer<'_> {
    /// Downloads the blob and extracts it, as it streams in unless too many others do.
    async fn download_and_extract(
        &self,
        extractor: &LayerExtractor<'_>,
    ) -> std::result::Result<StagedLayer, RegistryError> {
        let (mut download, reader) =
            BlobDownload::open(self.layer, &self.blob.path, self.blob.meter.clone()).await?;
        let fetch = async move {
            self.sources.fetch_blob(&mut download).await?;
            download.verify()
        };
        let Some(_streaming) = self.store.download_limits().try_stream() else {
            fetch.await?;
            let _permit = self.store.permits().acquire().await;
            return extractor.extract(reader).await.map_err(RegistryError::Local);
        };
        // A full disk ends the download. After any other fault it goes on, since its digest may show the cause.
        let extract = async {
            match extractor.extract(reader).await {
                Err(error) if is_disk_full(&error) => Err(RegistryError::Local(error)),
                extracted => Ok(extracted),
            }
        };
        let (fetched, extracted) = tokio::try_join!(async { Ok(fetch.await) }, extract)?;
        fetched.and(extracted.map_err(RegistryError::Local))
    }
}

impl LayerSource for RemoteLayer<'_> {
    fn register_progress(&self, progress: &Progress) {
        progress.add(self.blob.meter.clone(), self.layer.size.unwrap_or_default());
    }

    fn extract<'a>(&'a self, extractor: &'a LayerExtractor<'a>) -> BoxFuture<'a, Result<StagedLayer>> {
        Box::pin(async move {
            let _guard = self.blob.write_lock.lock().await;
            let _permit = extractor.acquire_download_permits(self.registry).await;
            let is_resumed = self.blob.path.exists();
            let mut staged = self.download_and_extract(extractor).await;
            // The resumed download failed verification and was deleted, perhaps corrupted by a power loss.
            // Retry from the start.
            if staged.is_err() && is_resumed && !self.blob.path.exists() {
                staged = self.download_and_extract(extractor).await;
            }
            self.blob.is_extracted.fetch_or(staged.is_ok(), Ordering::Relaxed);
            staged.map_err(|error| error.into_pull_error(self.name))
        })
    }
}

/// Adds the image name to an error that does not already contain it.
fn with_image_name(name: &str, error: Error) -> Error {
    match error.to_string() {
        text if text.contains(name) => error,
        text => RegistryError::Content(text).into_pull_error(name),
    }
}

/// Returns `name` as the only tag, or no tags if it is a digest reference.
fn tags_for(name: &str) -> BTreeSet<String> {
    if name.contains('@') { BTreeSet::new() } else { [name.to_owned()].into() }
}

#[cfg(test)]
mod tests;
