//! What images there are.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::index::Index;
use super::name::{normalize, repository};
use super::registry::{Limits, RegistryClient, Roots};
use crate::seam::{FsUsage, ImageRef, ImageService, ImageStatus, RegistryAuth};
use crate::{Error, Result, files};

/// How a container of an image runs unless told otherwise (OCI image configuration, `config`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ImageConfig {
    /// `uid`, `user`, `uid:gid` or `user:group`; empty means root.
    pub user: String,
    /// `NAME=value`.
    #[serde(deserialize_with = "nullable")]
    pub env: Vec<String>,
    /// Program and first arguments.
    #[serde(deserialize_with = "nullable")]
    pub entrypoint: Vec<String>,
    /// Further arguments, which a pod's `args` replace.
    #[serde(deserialize_with = "nullable")]
    pub cmd: Vec<String>,
    /// Working directory; empty means `/`.
    pub working_dir: String,
    /// Signal that asks the program to stop; empty means SIGTERM.
    pub stop_signal: String,
    /// Documentation of ports, as in `8080/tcp`.
    #[serde(deserialize_with = "nullable")]
    pub exposed_ports: BTreeMap<String, serde_json::Value>,
    /// The paths that the image declares with `VOLUME`, as keys, spelled as in the image; the values mean nothing.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub volumes: BTreeMap<String, serde_json::Value>,
}

fn nullable<'de, D: serde::Deserializer<'de>, T: Default + Deserialize<'de>>(
    from: D,
) -> std::result::Result<T, D::Error> {
    Option::<T>::deserialize(from).map(Option::unwrap_or_default)
}

/// An image that is completely there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    /// The digest of its configuration, `sha256:…`.
    pub id: String,
    /// Its names with tag.
    pub tags: BTreeSet<String>,
    /// Its names with digest.
    pub digests: BTreeSet<String>,
    /// Its layers, the lowest first, each by its chain ID (OCI image specification): the digest of the uncompressed archive for the lowest
    /// one, of the chain ID beneath and the archive's digest for the others. [`ImageStore::layer_name`] makes a folder's name of it.
    pub layers: Vec<String>,
    /// Bytes of its layers, uncompressed.
    pub size: u64,
    /// How its containers run.
    pub config: ImageConfig,
    /// Whether it was imported, so that no registry may have it and garbage collection must leave it alone.
    #[serde(default)]
    pub imported: bool,
}

impl Image {
    pub(super) fn status(&self) -> ImageStatus {
        ImageStatus {
            id: self.id.clone(),
            repo_tags: self.tags.iter().cloned().collect(),
            repo_digests: self.digests.iter().cloned().collect(),
            size: self.size,
            user: self.config.user.clone(),
            pinned: self.imported
                || (self.tags.iter().all(|tag| tag.starts_with("localhost/")) && !self.tags.is_empty()),
        }
    }
}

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
    /// One image is unpacked at a time: the disk is the limit.
    unpacking: tokio::sync::Mutex<()>,
    registries: RegistryClient,
}

impl ImageStore {
    /// Opens the store below `data`: layers in `layers/`, the list of images in `images.json`. Then imports what lies in `images/` and
    /// has changed since the last time: OCI layout folders and archives (`.tar`) of them or of `docker save`. A file that cannot be
    /// imported is reported in the log and does not keep the store from opening.
    ///
    /// # Errors
    /// When the folders cannot be made or the list of images cannot be read. A damaged list is put aside and made again.
    pub async fn open(data: &Path) -> Result<Self> {
        let dir = data.to_owned();
        let store = blocking(move || Self::load(dir)).await?;
        store.import_all().await;
        Ok(store)
    }

    fn load(dir: PathBuf) -> Result<Self> {
        for folder in ["layers", "images", "tmp"] {
            let path = dir.join(folder);
            std::fs::create_dir_all(&path).map_err(Error::io(format!("create {}", path.display())))?;
        }
        // What an interrupted import or pull left behind.
        for entry in std::fs::read_dir(dir.join("tmp")).into_iter().flatten().flatten() {
            let _left = std::fs::remove_dir_all(entry.path()).or_else(|_| std::fs::remove_file(entry.path()));
        }
        let index = Index::load(&dir).map_err(Error::io(format!("read the images in {}", dir.display())))?;
        Ok(Self {
            shared: Arc::new(Shared {
                dir,
                index: Mutex::new(index),
                changing: Mutex::default(),
                unpacking: tokio::sync::Mutex::default(),
                registries: RegistryClient::new(Roots::System, Limits::default()),
            }),
        })
    }

    pub(super) fn registries(&self) -> &RegistryClient {
        &self.shared.registries
    }

    pub(super) fn dir(&self) -> &Path {
        &self.shared.dir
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

    pub(super) async fn lock_unpacking(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.shared.unpacking.lock().await
    }

    pub(super) fn source(&self, path: &str) -> Option<String> {
        self.shared.index.lock().sources.get(path).cloned()
    }

    pub(super) fn layer_size(&self, layer: &str) -> Option<u64> {
        let size = self.shared.index.lock().layers.get(layer).copied()?;
        self.layer_dir(layer).is_dir().then_some(size)
    }

    pub(super) fn layer_dir(&self, layer: &str) -> PathBuf {
        self.layers_dir().join(Self::layer_name(layer))
    }

    /// Puts an unpacked layer, which must be synced, into its place.
    pub(super) fn adopt_layer(&self, unpacked: &Path, layer: &str, bytes: u64) -> Result<()> {
        let place = self.layer_dir(layer);
        if place.is_dir() {
            let _twice = std::fs::remove_dir_all(unpacked);
        } else {
            let moved = std::fs::rename(unpacked, &place).and_then(|()| files::sync_parent(&place));
            moved.map_err(Error::io(format!("rename to {}", place.display())))?;
        }
        let _one = self.shared.changing.lock();
        self.shared.index.lock().layers.insert(layer.to_owned(), bytes);
        Ok(())
    }

    /// Adds an image, or further names of one. Blocks.
    pub(super) fn add(&self, image: Image, source: Option<(String, String)>) -> Result<()> {
        self.change(|index| {
            index.add(image);
            index.sources.extend(source);
        })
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
    fn change(&self, change: impl FnOnce(&mut Index)) -> Result<()> {
        let _one = self.shared.changing.lock();
        let before = self.shared.index.lock().clone();
        let mut index = before.clone();
        change(&mut index);
        let saved = if index == before { Ok(()) } else { index.save(&self.shared.dir, &before) };
        saved.map_err(Error::io("write the list of images"))?;
        *self.shared.index.lock() = index;
        Ok(())
    }

    /// Removes the layers that neither an image nor `in_use` (folder names) needs.
    ///
    /// # Errors
    /// When the list of images cannot be written.
    pub async fn collect_garbage(&self, in_use: BTreeSet<String>) -> Result<()> {
        let _quiet = self.lock_unpacking().await;
        let store = self.clone();
        let collect = move || {
            let mut keep = in_use;
            let layers =
                |image: &Image| image.layers.iter().map(|layer| Self::layer_name(layer)).collect::<Vec<_>>();
            keep.extend(store.shared.index.lock().images.iter().flat_map(layers));
            for entry in std::fs::read_dir(store.layers_dir()).into_iter().flatten().flatten() {
                if !keep.contains(&*entry.file_name().to_string_lossy()) {
                    let _busy = std::fs::remove_dir_all(entry.path());
                }
            }
            store.change(|index| index.layers.retain(|layer, _| keep.contains(&Self::layer_name(layer))))
        };
        blocking(collect).await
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
        Ok(self.get(image).map(|image| image.status()))
    }

    async fn pull(&self, image: &str, auth: Option<&RegistryAuth>) -> Result<ImageRef> {
        let name = normalize(image);
        // `localhost/…` without a port is no registry: such images are imported or built here, so what is here is the newest there is.
        if repository(&name).starts_with("localhost/") {
            let found = self.get(&name).map(|image| image.id);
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
