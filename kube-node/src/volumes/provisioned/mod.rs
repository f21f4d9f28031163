//! The built-in storage driver.

mod image;
mod plugin;
#[cfg(test)]
mod tests;

use std::{io::ErrorKind, path::PathBuf, sync::Arc};

use async_trait::async_trait;

use super::{Locks, VolumeFolders, blocking, manager::io};
use crate::seam::{NewVolume, NodeInfo, VolumeProvisioner};
use crate::{Error, Result};

/// Volumes on a node's own disk: a [`StoragePlugin`](crate::seam::StoragePlugin) and its [`VolumeProvisioner`].
///
/// A volume is a directory, which has no size, or an image: a preallocated file that is used through a loop device, as a raw block device or
/// with ext4 or XFS in it. Images enforce their size and expand online. They need root, util-linux, and e2fsprogs or xfsprogs.
///
/// [`create`](VolumeProvisioner::create) makes an image, unless the size is 0 or the parameter `sized` is `false`. A volume that is missing
/// is never made again by staging it, and one that exists is never formatted.
#[derive(Clone)]
pub struct LocalVolumes {
    folders: VolumeFolders,
    name: String,
    node: NodeInfo,
    locks: Arc<Locks<String>>,
}

/// A volume on disk.
enum Stored {
    Directory(PathBuf),
    /// With its size.
    Image(PathBuf, u64),
}

impl std::fmt::Debug for LocalVolumes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LocalVolumes").field("folders", &self.folders).finish_non_exhaustive()
    }
}

impl LocalVolumes {
    /// The driver's default name.
    pub const DRIVER: &str = "local.kube-node";

    /// Volumes among these folders.
    pub fn new(folders: VolumeFolders) -> Self {
        Self { folders, name: Self::DRIVER.to_owned(), node: NodeInfo::default(), locks: Arc::default() }
    }

    /// Gives the driver another name.
    #[must_use]
    pub fn named(self, name: impl Into<String>) -> Self {
        Self { name: name.into(), ..self }
    }

    /// Reports this node ID, and the topology `local.kube-node/node`, by which external-provisioner pins volumes to the node.
    #[must_use]
    pub fn on_node(mut self, node: &str) -> Self {
        self.node.topology = [(format!("{}/node", Self::DRIVER), node.to_owned())].into();
        node.clone_into(&mut self.node.id);
        self
    }

    /// Where a volume is, or would be.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a name that is no file name.
    pub fn path(&self, name: &str) -> Result<PathBuf> {
        self.folders.path(name)
    }

    /// Releases the loop devices of all images, on a node whose pods are gone. The volumes stay.
    ///
    /// # Errors
    /// If `losetup` fails.
    pub async fn detach_all(&self) -> Result<()> {
        let Ok(mut entries) = tokio::fs::read_dir(self.folders.dir()).await else { return Ok(()) };
        while let Ok(Some(entry)) = entries.next_entry().await {
            if entry.file_type().await.is_ok_and(|kind| kind.is_file()) {
                image::detach(&entry.path()).await?;
            }
        }
        Ok(())
    }

    async fn find(&self, name: &str) -> Result<Stored> {
        let missing = Error::not_found("volume", name);
        let Ok(path) = self.path(name) else { return Err(missing) };
        blocking(move || match path.metadata() {
            Ok(found) if found.is_dir() => Ok(Stored::Directory(path)),
            Ok(found) => Ok(Stored::Image(path, found.len())),
            Err(error) if error.kind() == ErrorKind::NotFound => Err(missing),
            Err(error) => Err(io("look at", &path)(error)),
        })
        .await
    }
}

/// The size of the image that a request asks for; 0 for a directory.
fn size(volume: &NewVolume) -> Result<u64> {
    let unknown = |key: &&String| *key != "sized" && !key.starts_with("csi.storage.k8s.io/");
    if let Some(key) = volume.parameters.keys().find(unknown) {
        return Err(Error::Invalid(format!("unknown parameter {key:?}")));
    }
    let is_sized = volume.bytes > 0 && volume.parameters.get("sized").is_none_or(|sized| sized != "false");
    match (is_sized, volume.block) {
        (true, _) => image::whole_blocks(volume.bytes),
        (false, true) => Err(Error::Invalid("a raw block volume needs a size".to_owned())),
        (false, false) => Ok(0),
    }
}

#[async_trait]
impl VolumeProvisioner for LocalVolumes {
    async fn create(&self, volume: &NewVolume) -> Result<u64> {
        let (name, bytes) = (&volume.name, size(volume)?);
        let _alone = self.locks.lock(name).await;
        match self.capacity(name).await {
            Ok(has) if has >= bytes && (has == 0) == (bytes == 0) => return Ok(has),
            Ok(has) => {
                return Err(Error::Conflict(format!("volume {name:?} exists, with a size of {has} bytes")));
            }
            Err(error) if !error.is_not_found() => return Err(error),
            Err(_) if bytes == 0 => drop(self.folders.make(name).await?),
            Err(_) => {
                image::create(self.path(name)?, bytes, (!volume.block).then_some(&volume.fs_type)).await?
            }
        }
        Ok(bytes)
    }

    async fn delete(&self, name: &str) -> Result<()> {
        let _alone = self.locks.lock(&name.to_owned()).await;
        match self.find(name).await {
            Ok(Stored::Image(path, _)) if !image::devices(&path).await?.is_empty() => {
                Err(Error::Conflict(format!("volume {name:?} is still staged")))
            }
            Ok(_) => self.folders.remove(name).await,
            Err(error) if error.is_not_found() => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn capacity(&self, name: &str) -> Result<u64> {
        Ok(match self.find(name).await? {
            Stored::Directory(_) => 0,
            Stored::Image(_, bytes) => bytes,
        })
    }
}
