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
use sha2::{Digest, Sha256};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use super::document::ImageConfigFile;
use super::layer::{self, ExtractedLayer, format_digest};
use super::record::Image;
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

/// The source of a layer's archive, such as a registry or a local file.
pub(super) trait LayerSource: Send + Sync {
    /// Adds this missing layer to the pull's progress total.
    fn register_progress(&self, progress: &Progress);

    /// Passes the layer's archive to `extractor`.
    fn extract<'a>(&'a self, extractor: &'a LayerExtractor<'a>) -> BoxFuture<'a, Result<StagedLayer>>;
}

/// A layer's archive, which may still be downloading.
pub(super) trait LayerArchive: Read + Send + 'static {
    /// Blocks until no read waits for a registry any more.
    fn wait_until_complete(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl LayerArchive for io::Empty {}

/// A layer that is extracted and verified, but not yet committed to the store.
pub(super) struct StagedLayer(ScratchDir, ExtractedLayer);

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
        (self.permits.acquire().await, self.store.permits().acquire().await)
    }

    /// Acquires the permits that limit concurrent downloads per image and per registry.
    pub(super) async fn acquire_download_permits(&self, registry: &str) -> impl Send {
        let of_image = self.permits.acquire().await;
        let download = tokio::select! {
            biased;
            shared = self.store.download_limits().acquire(registry) => Either::Left(shared),
            reserved = self.reserved_download.acquire() => Either::Right(reserved),
        };
        (of_image, download)
    }

    pub(super) async fn extract(&self, archive: impl LayerArchive) -> Result<StagedLayer> {
        let shared = self.store.shared_layers();
        let path = shared.map_or_else(|| self.store.temp_path("layer"), |shared| shared.temp_path("layer"));
        let diff_id = self.diff_id.to_owned();
        let store = self.store.clone();
        // The thread would otherwise outlive a cancelled pull, and the permits that limit such threads.
        let cancel = CancellationToken::new();
        let _cancel_on_drop = cancel.clone().drop_guard();
        blocking(move || {
            stage(&store, archive, path, &diff_id, &cancel)
                .map_err(Error::io(format!("extract layer {diff_id}")))
        })
        .await
    }
}

fn stage(
    store: &ImageStore,
    archive: impl LayerArchive,
    path: PathBuf,
    diff_id: &str,
    cancel: &CancellationToken,
) -> io::Result<StagedLayer> {
    let mut archive = BufReader::new(archive);
    let _zstd_slot = if layer::is_zstd(archive.fill_buf()?) {
        store.zstd_slots().acquire(archive.get_mut())?
    } else {
        None
    };

    let scratch = ScratchDir::create(path)?;
    let error = match layer::extract(archive, scratch.path(), store.memory_limits(), cancel) {
        Ok(extracted) if extracted.diff_id == diff_id => return Ok(StagedLayer(scratch, extracted)),
        Ok(_) => io::Error::new(io::ErrorKind::InvalidData, "digest mismatch"),
        Err(error) => error,
    };
    scratch.remove();
    Err(error)
}

/// The state for unpacking one image's layers.
struct ImageUnpacker<'a> {
    store: &'a ImageStore,
    diff_ids: &'a [String],
    layers: Vec<String>,
    leases: Arc<[LayerLease]>,
    permits: Semaphore,
    /// Allows one download beyond the registry's limit, so that other pulls which hang cannot stop this one.
    reserved_download: Semaphore,
    /// The number of the image's layers that have been moved into the store so far, counted from the lowest.
    committed: watch::Sender<usize>,
}

impl ImageStore {
    /// Unpacks the missing layers of the image with the given config. Returns the image without tags or
    /// digests, and the leases that protect its layers from garbage collection until it is added to the
    /// index.
    pub(super) async fn unpack_layers(
        &self,
        config: &[u8],
        sources: Vec<Box<dyn LayerSource + '_>>,
        progress: &Progress,
    ) -> Result<(Image, Arc<[LayerLease]>)> {
        let file = ImageConfigFile::parse(config)
            .map_err(|error| Error::Failed(format!("image configuration: {error}")))?;
        let (diff_ids, sources) = with_at_least_one_layer(file.rootfs.diff_ids, sources)?;
        let layers = chain_ids(&diff_ids);
        let leases = layers.iter().map(|layer| self.lease(layer)).collect();
        let missing = layers.iter().zip(&sources).filter(|(layer, _)| !self.has_layer(layer));
        missing.for_each(|(_, source)| source.register_progress(progress));
        let permits = Semaphore::new(MAX_PARALLEL_LAYERS);
        let committed = watch::Sender::new(0);
        let stack = ImageUnpacker {
            store: self,
            diff_ids: &diff_ids,
            layers,
            leases,
            permits,
            reserved_download: Semaphore::new(1),
            committed,
        };
        let mut tasks = Vec::new();
        for (number, source) in sources.into_iter().enumerate() {
            tasks.push(stack.ensure_layer(number, source));
        }
        let size = try_join_all(tasks).await?.into_iter().sum();
        let id = format_digest(&Sha256::digest(config));
        Ok((Image { id, layers: stack.layers, size, config: file.config, ..Image::default() }, stack.leases))
    }
}

impl ImageUnpacker<'_> {
    /// Ensures that a layer exists in the store, and returns its size.
    fn ensure_layer<'a>(
        &'a self,
        number: usize,
        source: Box<dyn LayerSource + 'a>,
    ) -> BoxFuture<'a, Result<u64>> {
        Box::pin(async move {
            let _guard = self.leases[number].lock().await;
            let lock = self.lock_shared_layer(&self.layers[number]).await?;
            let extractor = LayerExtractor {
                store: self.store,
                permits: &self.permits,
                reserved_download: &self.reserved_download,
                diff_id: &self.diff_ids[number],
            };
            let exists = self.store.has_layer(&self.layers[number]);
            let staged = if exists { None } else { Some(source.extract(&extractor).await?) };
            drop(source);
            let _sender_is_ours =
                self.committed.subscribe().wait_for(|committed| *committed == number).await.map(drop);
            let size = self.commit_layer(number, staged, lock).await?;
            self.committed.send_replace(number + 1);
            Ok(size)
        })
    }

    /// Keeps other processes from creating or deleting a layer that this store does not have yet.
    async fn lock_shared_layer(&self, layer: &str) -> Result<Option<LayerLock>> {
        let shared = self.store.shared_layers().filter(|_| !self.store.layer_dir(layer).is_dir());
        let Some(shared) = shared else { return Ok(None) };

        let lock = shared.lock(&ImageStore::layer_name(layer)).await;
        lock.map(Some).map_err(Error::io(format!("lock layer {layer}")))
    }

    async fn commit_layer(
        &self,
        number: usize,
        staged: Option<StagedLayer>,
        lock: Option<LayerLock>,
    ) -> Result<u64> {
        let store = self.store.clone();
        let layer = self.layers[number].clone();
        let leases = self.leases.clone();
        let lower: Vec<PathBuf> = self.layers[..number].iter().map(|layer| store.layer_dir(layer)).collect();
        blocking(move || {
            let _held = (leases, lock);
            let Some(StagedLayer(scratch, extracted)) = staged else {
                return store.link_shared_layer(&layer).map(|()| store.recover_layer(&layer));
            };
            // Use one `syncfs` for the whole layer, because an fsync per file would wait for the disk
            // thousands of times.
            let sync = |()| Ok(rustix::fs::syncfs(File::open(scratch.path())?)?);
            extracted
                .inherit_from_lower(scratch.path(), &lower)
                .and_then(sync)
                .map_err(Error::io(format!("finish layer {layer}")))?;
            store.commit_extracted_layer(scratch.path(), &layer, extracted.bytes).map(|()| extracted.bytes)
        })
        .await
    }
}

type DiffIdsAndLayerSources<'a> = (Vec<String>, Vec<Box<dyn LayerSource + 'a>>);

/// Adds an empty layer to an image that has none, because overlayfs needs at least one lower directory.
fn with_at_least_one_layer<'a>(
    diff_ids: Vec<String>,
    sources: Vec<Box<dyn LayerSource + 'a>>,
) -> Result<DiffIdsAndLayerSources<'a>> {
    match diff_ids.len() {
        count if count != sources.len() => {
            Err(Error::Failed("configuration and manifest disagree about the layers".to_owned()))
        }
        count if count > MAX_LAYERS => Err(Error::Failed(format!("more than {MAX_LAYERS} layers"))),
        0 => Ok((vec![format_digest(&Sha256::digest([]))], vec![Box::new(EmptyLayer)])),
        _ => Ok((diff_ids, sources)),
    }
}

struct EmptyLayer;

impl LayerSource for EmptyLayer {
    fn register_progress(&self, _: &Progress) {}

    fn extract<'a>(&'a self, extractor: &'a LayerExtractor<'a>) -> BoxFuture<'a, Result<StagedLayer>> {
        Box::pin(extractor.extract(io::empty()))
    }
}

/// Computes the OCI chain IDs, which identify each layer by its diff ID and all layers below it.
fn chain_ids(diff_ids: &[String]) -> Vec<String> {
    diff_ids.iter().fold(Vec::new(), |mut chain, diff_id| {
        let on = |lower| format_digest(&Sha256::digest(format!("{lower} {diff_id}")));
        chain.push(chain.last().map_or_else(|| diff_id.clone(), on));
        chain
    })
}
