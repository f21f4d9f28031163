//! The node's image store.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use kube_node_host::files;
use kube_node_seam::image_name::{normalize, repository};
use kube_node_seam::{Error, FsUsage, ImageRef, ImageService, ImageStatus, ImageUsage, RegistryAuth, Result};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

use super::download_limits::DownloadLimits;
use super::file_names::{SHORT_DIGEST_DIGITS, scratch_name};
use super::gc::{DOWNLOAD_RETENTION, dir_size, remove_scratch_dirs};
use super::import_dir::ImportFolder;
use super::index::ImageIndex;
use super::layer::restore_owners;
use super::memory_limits::MemoryLimits;
use super::pull::{BlobFile, InFlightPull};
use super::record::Image;
use super::registry::{RegistryAccess, RegistryClient};
use super::shared_layers::SharedLayers;
use super::stack::{LayerLease, MAX_PARALLEL_EXTRACTIONS};
use super::weak_map::WeakValueMap;
use super::zstd_slots::ZstdSlots;

/// The minimum number of hex digits that are taken for the prefix of an image ID.
const MIN_ID_PREFIX_DIGITS: usize = 8;

/// Stores a node's images and layers under one directory. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ImageStore {
    shared: Arc<ImageStoreInner>,
}

#[derive(Debug)]
struct ImageStoreInner {
    dir: PathBuf,
    shared_layers: Option<SharedLayers>,
    index: Mutex<ImageIndex>,
    /// Serializes index updates during disk writes, so that readers of the index are not blocked by them.
    write_lock: Mutex<()>,
    registries: RegistryClient,
    memory_limits: MemoryLimits,
    zstd_slots: ZstdSlots,
    /// The leases that protect layers from garbage collection during pulls and imports, keyed by layer
    /// directory name.
    leases: WeakValueMap<tokio::sync::Mutex<()>>,
    /// Blob downloads, keyed by file name.
    blobs: WeakValueMap<BlobFile>,
    /// Pulls in progress, keyed by the image's digest reference.
    pulls: WeakValueMap<InFlightPull>,
    /// Limits the concurrent extractions of local files across all images.
    extraction_permits: Semaphore,
    download_limits: DownloadLimits,
    /// The number of imports from `images/` in progress. Also notifies when the index changes.
    imports: watch::Sender<usize>,
}

/// A guard that marks an import as in progress until it is dropped.
pub(super) struct ImportGuard(ImageStore);

impl Drop for ImportGuard {
    fn drop(&mut self) {
        self.0.shared.imports.send_modify(|count| *count -= 1);
    }
}

impl ImageStore {
    /// Opens the store under `data`, with layers in `layers/` and the index in `images.json`. Then imports
    /// the new or changed entries of `images/`: OCI layout directories, and OCI or `docker save` archives
    /// (`.tar`). A failed import is logged and does not prevent opening. Use [`ImportFolder`] to import in
    /// the background instead.
    ///
    /// # Errors
    /// Fails if the directories cannot be created or the index cannot be read. A corrupt index is moved aside
    /// and rebuilt.
    pub async fn open(data: &Path) -> Result<Self> {
        let dir = data.to_owned();
        let store = blocking(move || Self::restore(dir)).await?;
        match ImportFolder::claim(data) {
            Ok(import_dir) => import_dir.import_once(&store).await,
            Err(error) => tracing::debug!(%error, "skipped the image import at startup"),
        }
        Ok(store)
    }

    fn restore(dir: PathBuf) -> Result<Self> {
        for subdir in ["layers", "images", "downloads", "tmp"] {
            let path = dir.join(subdir);
            std::fs::create_dir_all(&path).map_err(Error::io(format!("create {}", path.display())))?;
        }
        remove_scratch_dirs(&dir.join("tmp"));

        // The node's user namespace may have gained IDs since these layers were extracted.
        let shared_layers = SharedLayers::of_store(&dir);
        try_restore_owners(&dir.join("layers"));
        if let Some(shared) = &shared_layers {
            try_restore_owners(shared.dir());
        }

        let index =
            ImageIndex::load(&dir).map_err(Error::io(format!("read the images in {}", dir.display())))?;
        let memory_limits = MemoryLimits::default();
        let shared = ImageStoreInner {
            dir,
            shared_layers,
            index: Mutex::new(index),
            write_lock: Mutex::default(),
            registries: RegistryClient::default(),
            memory_limits,
            zstd_slots: ZstdSlots::new(memory_limits.zstd_decoders),
            leases: WeakValueMap::default(),
            blobs: WeakValueMap::default(),
            pulls: WeakValueMap::default(),
            extraction_permits: Semaphore::new(MAX_PARALLEL_EXTRACTIONS),
            download_limits: DownloadLimits::default(),
            imports: watch::Sender::new(0),
        };

        let store = Self { shared: Arc::new(shared) };
        store.prune_downloads(DOWNLOAD_RETENTION);
        Ok(store)
    }

    /// Sets the registry configuration for subsequent pulls.
    pub fn set_registry_access(&self, access: RegistryAccess) {
        *self.shared.registries.access.write() = access;
    }

    /// Returns the directory that holds one subdirectory per layer.
    #[must_use]
    pub fn layers_dir(&self) -> PathBuf {
        self.shared.dir.join("layers")
    }

    /// Returns the name of a layer's directory in [`layers_dir`](Self::layers_dir). It is short because
    /// overlayfs mount options must fit in one page.
    #[must_use]
    pub fn layer_name(layer: &str) -> String {
        hex_digits(layer).chars().take(SHORT_DIGEST_DIGITS).collect()
    }

    /// Looks up an image by tag, digest reference, ID, or an ID prefix of at least 8 hex digits.
    #[must_use]
    pub fn get(&self, image: &str) -> Option<Image> {
        let index = self.shared.index.lock();

        // A name may consist of hex digits too, so an unknown ID is also tried as a name.
        let id = image.trim_prefix("sha256:");
        let may_be_id = id.len() >= MIN_ID_PREFIX_DIGITS && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        if may_be_id
            && let Some(found) = index.images.iter().find(|stored| hex_digits(&stored.id).starts_with(id))
        {
            return Some(found.clone());
        }

        let name = normalize(image);
        index
            .images
            .iter()
            .find(|stored| stored.tags.contains(&name) || stored.digests.contains(&name))
            .cloned()
    }

    /// Looks up an image like [`get`](Self::get), but waits for imports in progress if it is missing.
    async fn get_after_imports(&self, image: &str) -> Option<Image> {
        let mut imports = self.shared.imports.subscribe();
        loop {
            // The count is read first, so that an import which ends during the lookup causes another one.
            let is_idle = *imports.borrow_and_update() == 0;
            let found = self.get(image);
            if found.is_some() || is_idle {
                return found;
            }
            imports.changed().await.ok()?;
        }
    }

    pub(super) fn registries(&self) -> &RegistryClient {
        &self.shared.registries
    }

    pub(super) fn memory_limits(&self) -> MemoryLimits {
        self.shared.memory_limits
    }

    pub(super) fn zstd_slots(&self) -> &ZstdSlots {
        &self.shared.zstd_slots
    }

    pub(super) fn leases(&self) -> &WeakValueMap<tokio::sync::Mutex<()>> {
        &self.shared.leases
    }

    pub(super) fn blobs(&self) -> &WeakValueMap<BlobFile> {
        &self.shared.blobs
    }

    pub(super) fn pulls(&self) -> &WeakValueMap<InFlightPull> {
        &self.shared.pulls
    }

    pub(super) fn download_limits(&self) -> &DownloadLimits {
        &self.shared.download_limits
    }

    pub(super) fn extraction_permits(&self) -> &Semaphore {
        &self.shared.extraction_permits
    }

    pub(super) fn shared_layers(&self) -> Option<&SharedLayers> {
        self.shared.shared_layers.as_ref()
    }

    pub(super) fn downloads_dir(&self) -> PathBuf {
        self.shared.dir.join("downloads")
    }

    pub(super) fn layer_dir(&self, layer: &str) -> PathBuf {
        self.layers_dir().join(Self::layer_name(layer))
    }

    /// Returns a new path in `tmp/`.
    pub(super) fn temp_path(&self, purpose: &str) -> PathBuf {
        self.shared.dir.join("tmp").join(scratch_name(purpose))
    }

    /// Returns whether a layer is in this store or among the shared layers, and so needs no download.
    pub(super) fn has_layer(&self, layer: &str) -> bool {
        self.layer_dir(layer).is_dir()
            || self.shared_layers().is_some_and(|shared| shared.has(&Self::layer_name(layer)))
    }

    /// Links to a shared layer, unless the store has its own copy.
    pub(super) fn link_shared_layer(&self, layer: &str) -> Result<()> {
        let link = self.layer_dir(layer);
        if link.is_dir() {
            return Ok(());
        }
        SharedLayers::link(&link, &Self::layer_name(layer))
            .map_err(Error::io(format!("link {}", link.display())))
    }

    /// Protects a layer from garbage collection until the lease is dropped.
    pub(super) fn lease(&self, layer: &str) -> LayerLease {
        self.shared.leases.get_or_insert_with(&Self::layer_name(layer), Default::default)
    }

    /// Makes lookups of missing images wait until the guard is dropped.
    pub(super) fn begin_import(&self) -> ImportGuard {
        self.shared.imports.send_modify(|count| *count += 1);
        ImportGuard(self.clone())
    }

    /// Returns the fingerprint that a file had when it was last imported.
    pub(super) fn import_fingerprint(&self, path: &str) -> Option<String> {
        self.shared.index.lock().sources.get(path).cloned()
    }

    /// Returns whether an image uses the layer with this directory name.
    pub(super) fn is_layer_referenced(&self, name: &str) -> bool {
        let index = self.shared.index.lock();
        index.images.iter().flat_map(|image| &image.layers).any(|layer| hex_digits(layer).starts_with(name))
    }

    /// Returns the size of a committed layer. A layer left by an interrupted pull is complete but not yet
    /// indexed, so it is measured and recorded. Blocks the thread.
    pub(super) fn recover_layer(&self, layer: &str) -> u64 {
        let recorded = self.shared.index.lock().layers.get(layer).copied();
        if let Some(bytes) = recorded {
            return bytes;
        }

        let bytes = dir_size(&self.layer_dir(layer));
        self.record_layer_size(layer, bytes);
        bytes
    }

    fn record_layer_size(&self, layer: &str, bytes: u64) {
        // Without the write lock, a concurrent `update_index` would replace the index with its older copy.
        let _guard = self.shared.write_lock.lock();
        self.shared.index.lock().layers.insert(layer.to_owned(), bytes);
    }

    /// Moves an unpacked layer into the store. The layer must already be synced to disk.
    pub(super) fn commit_layer(&self, unpacked: &Path, layer: &str, bytes: u64) -> Result<()> {
        let target = self.layer_dir(layer);
        rename_layer(unpacked, &target).map_err(Error::io(format!("rename to {}", target.display())))?;
        self.record_layer_size(layer, bytes);
        Ok(())
    }

    /// Like [`commit_layer`](Self::commit_layer), for a layer from an archive, which other stores may share.
    pub(super) fn commit_extracted_layer(&self, extracted: &Path, layer: &str, bytes: u64) -> Result<()> {
        let Some(shared) = self.shared_layers() else { return self.commit_layer(extracted, layer, bytes) };

        shared
            .commit(extracted, &Self::layer_name(layer), bytes)
            .map_err(Error::io(format!("share layer {layer}")))?;
        self.link_shared_layer(layer)?;
        self.record_layer_size(layer, bytes);
        Ok(())
    }

    /// Adds an image, or more names for an existing image. Blocks the thread.
    pub(super) fn add(&self, image: Image) -> Result<()> {
        self.update_index(|index| index.add(image))
    }

    /// Adds tags to an image, writing nothing if it already has them. Returns `false` if the image was
    /// removed in the meantime.
    pub(super) async fn tag(&self, image: &Image, tags: BTreeSet<String>) -> Result<bool> {
        if tags.is_subset(&image.tags) {
            return Ok(true);
        }

        let store = self.clone();
        let id = image.id.clone();
        blocking(move || store.update_index(|index| index.tag(&id, tags))).await
    }

    /// Updates the index on disk and then in memory; a failed write changes neither. Blocks the thread.
    pub(super) fn update_index<T>(&self, change: impl FnOnce(&mut ImageIndex) -> T) -> Result<T> {
        let _guard = self.shared.write_lock.lock();
        let before = self.shared.index.lock().clone();
        let mut index = before.clone();
        let outcome = change(&mut index);

        if index != before {
            index.save(&self.shared.dir, &before).map_err(Error::io("write the image index"))?;
        }
        *self.shared.index.lock() = index;

        // Wake the lookups that wait for an import, because their image may have arrived.
        self.shared.imports.send_modify(|_| {});
        Ok(outcome)
    }
}

#[async_trait]
impl ImageService for ImageStore {
    async fn list(&self) -> Result<Vec<ImageStatus>> {
        Ok(self.shared.index.lock().images.iter().map(Image::status).collect())
    }

    async fn status(&self, image: &str) -> Result<Option<ImageStatus>> {
        Ok(self.get_after_imports(image).await.map(|image| image.status()))
    }

    async fn pull(&self, image: &str, auth: Option<&RegistryAuth>) -> Result<ImageRef> {
        let name = normalize(image);
        // `localhost/…` without a port is not a registry. Such images are imported or built on this node, so
        // the local copy is the latest.
        if repository(&name).starts_with("localhost/") {
            return match self.get_after_imports(&name).await {
                Some(image) => Ok(image.id),
                None => Err(Error::Failed(format!("{name}: no such image on this node"))),
            };
        }
        self.pull_from_registry(&name, auth).await
    }

    async fn remove(&self, image: &str) -> Result<()> {
        let Some(found) = self.get(image) else { return Ok(()) };
        let store = self.clone();
        blocking(move || store.update_index(|index| index.images.retain(|stored| stored.id != found.id)))
            .await
    }

    async fn usage(&self) -> Result<ImageUsage> {
        let images = FsUsage { used_bytes: self.shared.index.lock().layers.values().sum(), inodes_used: 0 };
        Ok(ImageUsage { images, image_fs: Some(self.layers_dir()), container_fs: None })
    }
}

/// Runs blocking disk I/O on tokio's blocking thread pool.
pub(super) async fn blocking<T: Send + 'static>(
    task: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    // A trait object, so that the task is compiled once per output type instead of once per caller.
    let task: Box<dyn FnOnce() -> Result<T> + Send> = Box::new(task);
    tokio::task::spawn_blocking(task).await.map_err(|error| Error::Failed(error.to_string()))?
}

/// Returns a SHA-256 digest without its algorithm.
fn hex_digits(digest: &str) -> &str {
    digest.trim_start_matches("sha256:")
}

fn try_restore_owners(layers: &Path) {
    if let Err(error) = restore_owners(layers) {
        tracing::warn!(%error, "failed to restore the owners of files in images, so some may still belong to root");
    }
}

fn rename_layer(unpacked: &Path, target: &Path) -> std::io::Result<()> {
    // The final step of a cancelled pull may have committed the same layer in the meantime.
    if let Err(error) = std::fs::rename(unpacked, target)
        && !target.is_dir()
    {
        return Err(error);
    }
    files::sync_parent(target)
}

#[cfg(test)]
mod tests;
