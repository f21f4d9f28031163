//! Unpacks an image's layers: extracts them concurrently and commits them from the lowest up.
//!
//! A pull that needs a layer holds its [`LayerLease`], which protects it from garbage collection, and locks
//! the lease to create the layer. So only one of several pulls creates it, and the next takes over if that
//! one fails. To avoid deadlock, locks are taken in the order layer, blob, permits, and only the layer lock
//! is held while waiting for lower layers.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::PathBuf;
use std::sync::Arc;

use futures::future::{BoxFuture, Either, try_join_all};
use kube_node_seam::progress::Progress;
use kube_node_seam::{Error, Result};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use super::document::ImageConfigFile;
use super::layer::{self, ExtractedLayer, digest_of};
use super::record::Image;
use super::registry::RegistryError;
use super::scratch::ScratchDir;
use super::shared_layers::LayerLock;
use super::store::{ImageStore, blocking};

/// The maximum number of layers of one image that are fetched and extracted concurrently.
const MAX_PARALLEL_LAYERS: usize = 4;
/// The maximum number of concurrent extractions of local files across all images. Each uses two threads.
pub(super) const MAX_PARALLEL_EXTRACTIONS: usize = 32;
/// The maximum number of layers in an image, which is overlayfs's limit.
pub(super) const MAX_LAYERS: usize = 500;

/// A handle that protects a layer from garbage collection and is locked while the layer is created.
pub(super) type LayerLease = Arc<tokio::sync::Mutex<()>>;

/// The reason why an image could not be unpacked.
#[derive(Debug, thiserror::Error)]
pub(super) enum UnpackError {
    #[error("image configuration: {0}")]
    Config(#[source] serde_json::Error),
    #[error("configuration and manifest disagree about the layers")]
    LayerCountMismatch,
    #[error("more than {MAX_LAYERS} layers")]
    TooManyLayers,
    /// A layer could not be downloaded.
    #[error(transparent)]
    Registry(RegistryError),
    /// A layer could not be extracted or stored on this node.
    #[error(transparent)]
    Local(#[from] Error),
}

impl From<RegistryError> for UnpackError {
    fn from(error: RegistryError) -> Self {
        match error {
            RegistryError::Local(error) => Self::Local(error),
            error => Self::Registry(error),
        }
    }
}

/// The source of a layer's archive, such as a registry or a local file.
pub(super) trait LayerSource: Send + Sync {
    /// Adds this missing layer to the pull's progress total.
    fn register_progress(&self, progress: &Progress);

    /// Passes the layer's archive to `extractor`.
    fn extract<'a>(
        &'a self,
        extractor: &'a LayerExtractor<'a>,
    ) -> BoxFuture<'a, Result<StagedLayer, UnpackError>>;
}

/// A layer's archive, which may still be downloading.
pub(super) trait LayerArchive: Read + Send + 'static {
    /// Blocks until the whole archive is on this node, so that no read waits for a registry.
    fn wait_until_complete(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl LayerArchive for io::Empty {}

/// An image whose layers are in the store, but which is not yet in the index.
pub(super) struct UnpackedImage {
    /// The image, without tags or digests.
    pub(super) image: Image,
    /// The leases that protect the layers from garbage collection until the image is added to the index.
    pub(super) leases: Arc<[LayerLease]>,
}

impl ImageStore {
    /// Unpacks the missing layers of the image with the given config. `sources` has one entry per layer, lowest
    /// first.
    pub(super) async fn unpack_layers(
        &self,
        config: &[u8],
        mut sources: Vec<Box<dyn LayerSource + '_>>,
        progress: &Progress,
    ) -> Result<UnpackedImage, UnpackError> {
        let file = ImageConfigFile::parse(config).map_err(UnpackError::Config)?;
        let mut diff_ids = file.rootfs.diff_ids;
        if diff_ids.len() != sources.len() {
            return Err(UnpackError::LayerCountMismatch);
        }
        if diff_ids.len() > MAX_LAYERS {
            return Err(UnpackError::TooManyLayers);
        }

        // Overlayfs needs at least one lower directory.
        if diff_ids.is_empty() {
            diff_ids.push(digest_of(b""));
            sources.push(Box::new(EmptyLayer));
        }

        // The leases come first, so that a layer which is found here cannot be collected before it is used.
        let layers = chain_ids(&diff_ids);
        let leases = layers.iter().map(|layer| self.lease(layer)).collect();
        for (layer, source) in layers.iter().zip(&sources) {
            if !self.has_layer(layer) {
                source.register_progress(progress);
            }
        }

        let unpacker = ImageUnpacker {
            store: self,
            diff_ids: &diff_ids,
            layers,
            leases,
            permits: Semaphore::new(MAX_PARALLEL_LAYERS),
            reserved_download: Semaphore::new(1),
            committed: watch::Sender::new(0),
        };
        let mut tasks = Vec::new();
        for (index, source) in sources.into_iter().enumerate() {
            tasks.push(unpacker.ensure_layer(index, source));
        }
        let size = try_join_all(tasks).await?.into_iter().sum();

        let id = digest_of(config);
        let image = Image { id, layers: unpacker.layers, size, config: file.config, ..Image::default() };
        Ok(UnpackedImage { image, leases: unpacker.leases })
    }
}

/// The state for unpacking one image's layers.
struct ImageUnpacker<'a> {
    store: &'a ImageStore,
    diff_ids: &'a [String],
    /// The layers' chain IDs, lowest first.
    layers: Vec<String>,
    leases: Arc<[LayerLease]>,
    /// Limits how many of this image's layers are fetched and extracted at once.
    permits: Semaphore,
    /// Allows one download beyond the registry's limit, so that other pulls which hang cannot stop this one.
    reserved_download: Semaphore,
    /// The number of the image's layers that have been moved into the store so far, counted from the lowest.
    committed: watch::Sender<usize>,
}

impl ImageUnpacker<'_> {
    /// Ensures that a layer exists in the store, and returns its size.
    fn ensure_layer<'a>(
        &'a self,
        index: usize,
        source: Box<dyn LayerSource + 'a>,
    ) -> BoxFuture<'a, Result<u64, UnpackError>> {
        Box::pin(async move {
            let layer = &self.layers[index];
            let _guard = self.leases[index].lock().await;
            let shared_lock = self.lock_shared_layer(layer).await?;

            // Another pull may have created the layer while this one waited for the locks.
            let extractor = LayerExtractor {
                store: self.store,
                permits: &self.permits,
                reserved_download: &self.reserved_download,
                diff_id: &self.diff_ids[index],
            };
            let staged =
                if self.store.has_layer(layer) { None } else { Some(source.extract(&extractor).await?) };
            // Release the source's download file before waiting for the lower layers.
            drop(source);

            // A layer inherits directory metadata from those below it, so they must be in place first. Waiting
            // cannot fail, because `self` holds the sender.
            let _ = self.committed.subscribe().wait_for(|committed| *committed == index).await;
            let size = self.commit_layer(index, staged, shared_lock).await?;
            self.committed.send_replace(index + 1);
            Ok(size)
        })
    }

    /// Keeps other processes from creating or deleting a layer that this store does not have yet.
    async fn lock_shared_layer(&self, layer: &str) -> Result<Option<LayerLock>> {
        let Some(shared) = self.store.shared_layers() else { return Ok(None) };
        if self.store.layer_dir(layer).is_dir() {
            return Ok(None);
        }

        let name = ImageStore::layer_name(layer);
        let lock = shared.lock(&name).await.map_err(Error::io(format!("lock layer {layer}")))?;
        Ok(Some(lock))
    }

    /// Moves a staged layer into the store, or adopts the existing one if there is none. Returns its size.
    async fn commit_layer(
        &self,
        index: usize,
        staged: Option<StagedLayer>,
        shared_lock: Option<LayerLock>,
    ) -> Result<u64> {
        let store = self.store.clone();
        let layer = self.layers[index].clone();
        let leases = self.leases.clone();
        let lower: Vec<PathBuf> = self.layers[..index].iter().map(|layer| store.layer_dir(layer)).collect();

        blocking(move || {
            // The task outlives a cancelled pull, so it holds the locks itself.
            let _shared_lock = shared_lock;
            let _leases = leases;

            let Some(staged) = staged else {
                store.link_shared_layer(&layer)?;
                return Ok(store.recover_layer(&layer));
            };
            staged.finish(&lower).map_err(Error::io(format!("finish layer {layer}")))?;

            let size = staged.extracted.bytes;
            store.commit_extracted_layer(staged.dir.path(), &layer, size)?;
            Ok(size)
        })
        .await
    }
}

/// Extracts and verifies one layer's archive.
pub(super) struct LayerExtractor<'a> {
    store: &'a ImageStore,
    permits: &'a Semaphore,
    reserved_download: &'a Semaphore,
    diff_id: &'a str,
}

impl LayerExtractor<'_> {
    /// Acquires the semaphore permits that limit concurrent layer extractions per image and across all
    /// images. They are held until the result is dropped.
    pub(super) async fn acquire_permits(&self) -> impl Send {
        let of_image = self.permits.acquire().await;
        let of_store = self.store.extraction_permits().acquire().await;
        (of_image, of_store)
    }

    /// Acquires the permits that limit concurrent downloads per image and per registry.
    pub(super) async fn acquire_download_permits(&self, registry: &str) -> impl Send {
        let of_image = self.permits.acquire().await;
        // The image's reserved permit is used only while the registry's are taken.
        let download = tokio::select! {
            biased;
            shared = self.store.download_limits().acquire(registry) => Either::Left(shared),
            reserved = self.reserved_download.acquire() => Either::Right(reserved),
        };
        (of_image, download)
    }

    /// Extracts the archive into a temporary directory, and verifies it against the layer's diff ID.
    pub(super) async fn extract(&self, archive: impl LayerArchive) -> Result<StagedLayer> {
        // The layer is committed by a rename, so it is extracted beside its destination.
        let path = match self.store.shared_layers() {
            Some(shared) => shared.temp_path("layer"),
            None => self.store.temp_path("layer"),
        };
        let diff_id = self.diff_id.to_owned();
        let store = self.store.clone();

        // The thread would otherwise outlive a cancelled pull, and the permits that limit such threads.
        let cancel = CancellationToken::new();
        let _cancel_on_drop = cancel.clone().drop_guard();
        blocking(move || {
            StagedLayer::extract(&store, archive, path, &diff_id, &cancel)
                .map_err(Error::io(format!("extract layer {diff_id}")))
        })
        .await
    }
}

/// A layer that is extracted and verified, but not yet committed to the store.
pub(super) struct StagedLayer {
    dir: ScratchDir,
    extracted: ExtractedLayer,
}

impl StagedLayer {
    fn extract(
        store: &ImageStore,
        archive: impl LayerArchive,
        path: PathBuf,
        diff_id: &str,
        cancel: &CancellationToken,
    ) -> io::Result<Self> {
        let mut archive = BufReader::new(archive);
        let is_zstd = layer::is_zstd(archive.fill_buf()?);
        let _zstd_slot = if is_zstd { Some(store.zstd_slots().acquire(archive.get_mut())?) } else { None };

        let dir = ScratchDir::create(path)?;
        let error = match layer::extract(archive, dir.path(), store.memory_limits(), cancel) {
            Ok(extracted) if extracted.diff_id == diff_id => return Ok(Self { dir, extracted }),
            Ok(_) => io::Error::new(io::ErrorKind::InvalidData, "digest mismatch"),
            Err(error) => error,
        };
        dir.remove();
        Err(error)
    }

    /// Inherits directory metadata from the lower layers, and syncs the layer to disk.
    fn finish(&self, lower_dirs: &[PathBuf]) -> io::Result<()> {
        self.extracted.inherit_from_lower(self.dir.path(), lower_dirs)?;

        // Use one `syncfs` for the whole layer, because an fsync per file would wait for the disk
        // thousands of times.
        rustix::fs::syncfs(File::open(self.dir.path())?)?;
        Ok(())
    }
}

/// The only layer of an image that has none of its own.
struct EmptyLayer;

impl LayerSource for EmptyLayer {
    fn register_progress(&self, _: &Progress) {}

    fn extract<'a>(
        &'a self,
        extractor: &'a LayerExtractor<'a>,
    ) -> BoxFuture<'a, Result<StagedLayer, UnpackError>> {
        Box::pin(async move { extractor.extract(io::empty()).await.map_err(UnpackError::Local) })
    }
}

/// Computes the OCI chain IDs, which identify each layer by its diff ID and all layers below it.
fn chain_ids(diff_ids: &[String]) -> Vec<String> {
    let mut chain: Vec<String> = Vec::new();
    for diff_id in diff_ids {
        let chain_id = match chain.last() {
            Some(parent) => digest_of(format!("{parent} {diff_id}").as_bytes()),
            None => diff_id.clone(),
        };
        chain.push(chain_id);
    }
    chain
}
