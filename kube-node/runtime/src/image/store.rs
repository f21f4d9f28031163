//! The image store.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use kube_node_host::files;
use kube_node_seam::image_name::{normalize, repository};
use kube_node_seam::{Error, Result};
use kube_node_seam::{FsUsage, ImageRef, ImageService, ImageStatus, RegistryAuth};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

use super::folder::ImportFolder;
use super::garbage::{KEEP_DOWNLOADS, measure};
use super::index::Index;
use super::keyed::Keyed;
use super::pull::{Blob, Pull};
use super::record::Image;
use super::registry::{RegistryAccess, RegistryClient};
use super::stack::{Lease, PARALLEL_IN_ALL};

/// The images of one node, below one folder. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ImageStore {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    dir: PathBuf,
    index: Mutex<Index>,
    /// Whoever changes the list holds this while the disk works, so that readers of the list do not wait for it.
    changing: Mutex<()>,
    registries: RegistryClient,
    /// By the names of the layers' folders.
    leases: Keyed<tokio::sync::Mutex<()>>,
    /// By the names of their files.
    blobs: Keyed<Blob>,
    /// By the images' names with digest.
    pulls: Keyed<Pull>,
    permits: Semaphore,
    /// How many rounds of imports from `images/` are under way. Also sent when the list changes.
    imports: watch::Sender<usize>,
}

/// A round of imports, for as long as it lives.
pub(super) struct Importing(ImageStore);

impl Drop for Importing {
    fn drop(&mut self) {
        self.0.shared.imports.send_modify(|rounds| *rounds -= 1);
    }
}

impl ImageStore {
    /// Opens the store below `data`: layers in `layers/`, the list of images in `images.json`. Then imports what lies in `images/` and
    /// has changed since the last time: OCI layout folders and archives (`.tar`) of them or of `docker save`. A file that cannot be
    /// imported is reported in the log and does not keep the store from opening. [`ImportFolder`] imports in the background instead.
    ///
    /// # Errors
    /// When the folders cannot be made or the list of images cannot be read. A damaged list is put aside and made again.
    pub async fn open(data: &Path) -> Result<Self> {
        let dir = data.to_owned();
        let store = blocking(move || Self::restore(dir)).await?;
        match ImportFolder::claim(data) {
            Ok(folder) => folder.import_once(&store).await,
            Err(error) => tracing::debug!(%error, "skipped the image import at startup"),
        }
        Ok(store)
    }

    fn restore(dir: PathBuf) -> Result<Self> {
        for folder in ["layers", "images", "downloads", "tmp"] {
            let path = dir.join(folder);
            std::fs::create_dir_all(&path).map_err(Error::io(format!("create {}", path.display())))?;
        }
        // What an interrupted import or pull left behind.
        for entry in std::fs::read_dir(dir.join("tmp")).into_iter().flatten().flatten() {
            let _left = std::fs::remove_dir_all(entry.path()).or_else(|_| std::fs::remove_file(entry.path()));
        }
        let index = Index::load(&dir).map_err(Error::io(format!("read the images in {}", dir.display())))?;
        let shared = Shared {
            dir,
            index: Mutex::new(index),
            changing: Mutex::default(),
            registries: RegistryClient::default(),
            leases: Keyed::default(),
            blobs: Keyed::default(),
            pulls: Keyed::default(),
            permits: Semaphore::new(PARALLEL_IN_ALL),
            imports: watch::Sender::new(0),
        };
        let store = Self { shared: Arc::new(shared) };
        store.prune_downloads(KEEP_DOWNLOADS);
        Ok(store)
    }

    /// Sets how pulls get to registries from now on.
    pub fn set_registry_access(&self, access: RegistryAccess) {
        *self.shared.registries.access.write() = access;
    }

    pub(super) fn registries(&self) -> &RegistryClient {
        &self.shared.registries
    }

    pub(super) fn leases(&self) -> &Keyed<tokio::sync::Mutex<()>> {
        &self.shared.leases
    }

    pub(super) fn blobs(&self) -> &Keyed<Blob> {
        &self.shared.blobs
    }

    pub(super) fn pulls(&self) -> &Keyed<Pull> {
        &self.shared.pulls
    }

    pub(super) fn permits(&self) -> &Semaphore {
        &self.shared.permits
    }

    pub(super) fn downloads_dir(&self) -> PathBuf {
        self.shared.dir.join("downloads")
    }

    /// The folder that holds one folder per layer.
    #[must_use]
    pub fn layers_dir(&self) -> PathBuf {
        self.shared.dir.join("layers")
    }

    /// The name of a layer's folder in [`layers_dir`](Self::layers_dir): short, because overlayfs takes one page of options.
    #[must_use]
    pub fn layer_name(layer: &str) -> String {
        layer.trim_start_matches("sha256:").chars().take(24).collect()
    }

    /// The image that a name, a name with digest, or an id (or the beginning of one, at least 8 digits) means.
    #[must_use]
    pub fn get(&self, image: &str) -> Option<Image> {
        let index = self.shared.index.lock();
        let id = image.strip_prefix("sha256:").unwrap_or(image);
        if id.len() >= 8
            && id.bytes().all(|byte| byte.is_ascii_hexdigit())
            && let Some(found) =
                index.images.iter().find(|known| known.id.trim_start_matches("sha256:").starts_with(id))
        {
            return Some(found.clone());
        }
        let name = normalize(image);
        index.images.iter().find(|known| known.tags.contains(&name) || known.digests.contains(&name)).cloned()
    }

    pub(super) fn tmp(&self, name: &str) -> PathBuf {
        self.shared.dir.join("tmp").join(format!("{name}-{}", uuid::Uuid::new_v4().simple()))
    }

    pub(super) fn lease(&self, layer: &str) -> Lease {
        self.shared.leases.hold(&Self::layer_name(layer), Default::default)
    }

    pub(super) fn importing(&self) -> Importing {
        self.shared.imports.send_modify(|rounds| *rounds += 1);
        Importing(self.clone())
    }

    /// As [`get`](Self::get), but waits for an image that the imports under way may bring.
    async fn get_imported(&self, image: &str) -> Option<Image> {
        let mut imports = self.shared.imports.subscribe();
        loop {
            let is_over = *imports.borrow_and_update() == 0;
            let found = self.get(image);
            if found.is_some() || is_over || imports.changed().await.is_err() {
                return found;
            }
        }
    }

    pub(super) fn source(&self, path: &str) -> Option<String> {
        self.shared.index.lock().sources.get(path).cloned()
    }

    pub(super) fn is_layer_of_image(&self, name: &str) -> bool {
        let index = self.shared.index.lock();
        index
            .images
            .iter()
            .flat_map(|image| &image.layers)
            .any(|layer| layer.trim_start_matches("sha256:").starts_with(name))
    }

    /// The size of a layer that is in its place. One that an interrupted pull has left there is whole, but not listed yet. Blocks.
    pub(super) fn recover_layer(&self, layer: &str) -> u64 {
        let listed = self.shared.index.lock().layers.get(layer).copied();
        listed.unwrap_or_else(|| self.list_layer(layer, measure(&self.layer_dir(layer))))
    }

    fn list_layer(&self, layer: &str, bytes: u64) -> u64 {
        let _one = self.shared.changing.lock();
        self.shared.index.lock().layers.insert(layer.to_owned(), bytes);
        bytes
    }

    pub(super) fn layer_dir(&self, layer: &str) -> PathBuf {
        self.layers_dir().join(Self::layer_name(layer))
    }

    /// Puts an unpacked layer, which must be synced, into its place.
    pub(super) fn adopt_layer(&self, unpacked: &Path, layer: &str, bytes: u64) -> Result<()> {
        let place = self.layer_dir(layer);
        // The last step of a pull that was cancelled may have put it there meanwhile.
        let moved = std::fs::rename(unpacked, &place)
            .or_else(|error| if place.is_dir() { Ok(()) } else { Err(error) });
        let moved = moved.and_then(|()| files::sync_parent(&place));
        moved.map_err(Error::io(format!("rename to {}", place.display())))?;
        self.list_layer(layer, bytes);
        Ok(())
    }

    /// Adds an image, or further names of one. Blocks.
    pub(super) fn add(&self, image: Image) -> Result<()> {
        self.change(|index| index.add(image))
    }

    /// Gives an image further names; false when it has been removed meanwhile. Nothing is written when it has them.
    pub(super) async fn tag(&self, image: &Image, tags: BTreeSet<String>) -> Result<bool> {
        if tags.is_subset(&image.tags) {
            return Ok(true);
        }
        let (store, id) = (self.clone(), image.id.clone());
        blocking(move || {
            let mut found = None;
            store.change(|index| {
                found = index.images.iter().find(|known| known.id == id).cloned();
                found.iter().for_each(|image| index.add(Image { tags: tags.clone(), ..image.clone() }));
            })?;
            Ok(found.is_some())
        })
        .await
    }

    /// Changes the list on disk and then here, or in neither place. Blocks.
    pub(super) fn change(&self, change: impl FnOnce(&mut Index)) -> Result<()> {
        let _one = self.shared.changing.lock();
        let before = self.shared.index.lock().clone();
        let mut index = before.clone();
        change(&mut index);
        let saved = if index == before { Ok(()) } else { index.save(&self.shared.dir, &before) };
        saved.map_err(Error::io("write the image index"))?;
        *self.shared.index.lock() = index;
        self.shared.imports.send_modify(|_| {});
        Ok(())
    }
}

/// Does something that waits for the disk where that holds nobody up.
pub(super) async fn blocking<T: Send + 'static>(
    act: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(act).await.map_err(|error| Error::Failed(error.to_string()))?
}

#[async_trait]
impl ImageService for ImageStore {
    async fn list(&self) -> Result<Vec<ImageStatus>> {
        Ok(self.shared.index.lock().images.iter().map(Image::status).collect())
    }

    async fn status(&self, image: &str) -> Result<Option<ImageStatus>> {
        Ok(self.get_imported(image).await.map(|image| image.status()))
    }

    async fn pull(&self, image: &str, auth: Option<&RegistryAuth>) -> Result<ImageRef> {
        let name = normalize(image);
        // `localhost/…` without a port is no registry: such images are imported or built here, so what is here is the newest there is.
        if repository(&name).starts_with("localhost/") {
            let found = self.get_imported(&name).await.map(|image| image.id);
            return found.ok_or_else(|| Error::Failed(format!("{name}: no such image on this node")));
        }
        self.pull_from_registry(&name, auth).await
    }

    async fn remove(&self, image: &str) -> Result<()> {
        let Some(found) = self.get(image) else { return Ok(()) };
        let store = self.clone();
        blocking(move || store.change(|index| index.images.retain(|known| known.id != found.id))).await
    }

    async fn usage(&self) -> Result<FsUsage> {
        let index = self.shared.index.lock();
        Ok(FsUsage { used_bytes: index.layers.values().sum(), inodes_used: 0 })
    }
}

#[cfg(test)]
mod tests;
