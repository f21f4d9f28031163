//! The built-in storage driver for node-local volumes.

mod deletion;
mod image;
mod plugin;
#[cfg(test)]
mod tests;

use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
    sync::Arc,
};

use async_trait::async_trait;

use super::{VolumeFolders, manager::io};
use crate::{
    Error, Result,
    host::{blocking::blocking, locks::KeyedLocks},
    seam::{NewVolume, NodeInfo, VolumeProvisioner},
};

/// The capacity reported for a directory, which has no size limit. In CSI, 0 means that the capacity is unknown.
const DIRECTORY_CAPACITY: u64 = 0;

/// Volumes on a node's own disk: a [`StoragePlugin`](crate::seam::StoragePlugin) and its [`VolumeProvisioner`].
///
/// A volume is either a directory, which has no size limit, or an image: a preallocated file that is used
/// through a loop device, as a raw block device or with ext4 or XFS. Images enforce their size and support
/// online expansion. They need root, util-linux, and e2fsprogs or xfsprogs.
///
/// [`create`](VolumeProvisioner::create) creates an image, unless the size is 0 or the parameter `sized` is
/// `false`. Staging never recreates a missing volume, and an existing volume is never formatted.
///
/// [`delete`](VolumeProvisioner::delete) erases a volume, while [`move_to_trash`](Self::move_to_trash) can be undone.
///
/// # Example
/// ```
/// use kube_node::seam::{NewVolume, VolumeProvisioner};
/// use kube_node::{LocalVolumes, VolumeFolders};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let scratch = tempfile::tempdir()?;
/// # let dir = scratch.path();
/// let volumes = LocalVolumes::new(VolumeFolders::new(dir)).named("disk.example.com").on_node("n1");
/// volumes.create(&NewVolume::new("data", 0)).await?;
/// assert!(volumes.path("data")?.is_dir());
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct LocalVolumes {
    folders: VolumeFolders,
    name: String,
    node: NodeInfo,
    locks: Arc<KeyedLocks<String>>,
}

/// The on-disk form of a local volume.
enum LocalVolumeBacking {
    Directory(PathBuf),
    /// An image file and its size in bytes.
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

    /// Creates a driver that stores its volumes in the directory that `folders` manages.
    pub fn new(folders: VolumeFolders) -> Self {
        Self { folders, name: Self::DRIVER.to_owned(), node: NodeInfo::default(), locks: Arc::default() }
    }

    /// Overrides the driver's name.
    #[must_use]
    pub fn named(self, name: impl Into<String>) -> Self {
        Self { name: name.into(), ..self }
    }

    /// Sets the node ID and the topology key `local.kube-node/node`, with which external-provisioner pins
    /// volumes to the node.
    #[must_use]
    pub fn on_node(mut self, node: &str) -> Self {
        self.node.topology = [(format!("{}/node", Self::DRIVER), node.to_owned())].into();
        node.clone_into(&mut self.node.id);
        self
    }

    /// Returns the path at which a volume is created, whether or not it exists.
    ///
    /// # Errors
    /// [`Error::Invalid`] if `name` is not a valid file name.
    pub fn path(&self, name: &str) -> Result<PathBuf> {
        self.folders.path(name)
    }

    /// Like [`path`](Self::path), but finds a volume in a [former directory](VolumeFolders::with_former_dirs) too.
    ///
    /// # Errors
    /// Also fails if two directories have the volume, or one cannot be read.
    pub async fn locate(&self, name: &str) -> Result<PathBuf> {
        self.folders.locate(name).await
    }

    /// Returns the path that pods get for a volume whose PersistentVolume has the path `recorded`. An image is
    /// always found by its name. For a directory, the program's guard decides, if it has one.
    ///
    /// # Errors
    /// Fails if the guard refuses the volume.
    pub async fn resolve(&self, name: &str, recorded: &Path) -> Result<PathBuf> {
        let (recorded, own) = match self.find(name).await {
            Ok(LocalVolumeBacking::Image(path, _)) => (path.clone(), Some(path)),
            Ok(LocalVolumeBacking::Directory(path)) => (recorded.to_owned(), Some(path)),
            // A broken disk, or a second copy, is no reason to refuse the recorded path.
            Err(_) => (recorded.to_owned(), None),
        };

        let Some(guard) = self.folders.guard.clone() else { return Ok(recorded) };
        let name = name.to_owned();
        blocking(move || guard.resolve(&name, &recorded, own.as_deref())).await
    }

    /// Detaches the loop devices of all images, for a node that has no pods left. The volumes are kept.
    ///
    /// # Errors
    /// Fails if `losetup` fails.
    pub async fn detach_all(&self) -> Result<()> {
        for dir in self.folders.dirs() {
            let mut files = Vec::new();
            if let Err(error) = list_files(dir, &mut files).await
                && error.kind() != ErrorKind::NotFound
            {
                let dir = dir.display();
                tracing::warn!(%dir, %error, "failed to list local volumes, so their loop devices may stay attached");
            }

            for file in files {
                if VolumeFolders::is_volume(&file).await? {
                    image::detach(&file).await?;
                }
            }
        }
        Ok(())
    }

    /// Returns whether an existing volume is a directory without entries, or an image without a size.
    pub(crate) async fn is_empty(&self, name: &str) -> Result<bool> {
        match self.find(name).await? {
            LocalVolumeBacking::Image(_, bytes) => Ok(bytes == 0),
            LocalVolumeBacking::Directory(path) => {
                blocking(move || Ok(path.read_dir().map_err(io("list", &path))?.next().is_none())).await
            }
        }
    }

    async fn find(&self, name: &str) -> Result<LocalVolumeBacking> {
        let missing = Error::not_found("volume", name);
        let path = match self.locate(name).await {
            // No volume can have a name that is not a valid file name.
            Err(Error::Invalid(_)) => return Err(missing),
            path => path?,
        };
        blocking(move || match path.metadata() {
            Ok(found) if found.is_dir() => Ok(LocalVolumeBacking::Directory(path)),
            Ok(found) => Ok(LocalVolumeBacking::Image(path, found.len())),
            Err(error) if error.kind() == ErrorKind::NotFound => Err(missing),
            Err(error) => Err(io("look at", &path)(error)),
        })
        .await
    }
}

/// Adds the regular files in `dir` to `files`, which keeps those that were found before an error.
async fn list_files(dir: &Path, files: &mut Vec<PathBuf>) -> std::io::Result<()> {
    let mut entries = tokio::fs::read_dir(dir).await?;
    while let Some(entry) = entries.next_entry().await? {
        if entry.file_type().await.is_ok_and(|kind| kind.is_file()) {
            files.push(entry.path());
        }
    }
    Ok(())
}

/// The kind of volume that a create request asks for.
#[derive(Clone, Copy)]
enum RequestedVolume {
    Directory,
    Image { bytes: u64 },
}

impl RequestedVolume {
    /// Returns whether an existing volume with this [capacity](VolumeProvisioner::capacity) satisfies the
    /// request. A directory cannot stand in for an image or the reverse.
    fn is_satisfied_by(self, capacity: u64) -> bool {
        match self {
            Self::Directory => capacity == DIRECTORY_CAPACITY,
            Self::Image { bytes } => capacity >= bytes,
        }
    }
}

/// Validates a create request, and chooses between a directory and an image.
fn parse_request(volume: &NewVolume) -> Result<RequestedVolume> {
    for key in volume.parameters.keys() {
        if key != "sized" && !key.starts_with("csi.storage.k8s.io/") {
            return Err(Error::Invalid(format!("unknown parameter {key:?}")));
        }
    }

    let is_sized = volume.bytes > 0 && volume.parameters.get("sized").is_none_or(|sized| sized != "false");
    if is_sized {
        return Ok(RequestedVolume::Image { bytes: image::round_up_size(volume.bytes)? });
    }
    if volume.block {
        return Err(Error::Invalid("a raw block volume needs a size".to_owned()));
    }
    Ok(RequestedVolume::Directory)
}

#[async_trait]
impl VolumeProvisioner for LocalVolumes {
    async fn create(&self, volume: &NewVolume) -> Result<u64> {
        let name = &volume.name;
        let requested = parse_request(volume)?;
        let _guard = self.locks.lock(name).await;
        match self.capacity(name).await {
            // A repeated request succeeds.
            Ok(existing) if requested.is_satisfied_by(existing) => return Ok(existing),
            Ok(existing) => {
                return Err(Error::Conflict(format!(
                    "volume {name:?} exists, with a size of {existing} bytes"
                )));
            }
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error),
        }

        let RequestedVolume::Image { bytes } = requested else {
            self.folders.make(name).await?;
            return Ok(DIRECTORY_CAPACITY);
        };

        self.make_room(self.path(name)?, bytes).await?;
        self.folders.mark(name).await?;
        let fs_type = if volume.block { None } else { Some(volume.fs_type.as_str()) };
        if let Err(error) = image::create(self.path(name)?, bytes, fs_type).await {
            // A mark that cannot be removed is harmless.
            let _ = self.folders.remove_if_volume(name).await;
            return Err(error);
        }
        Ok(bytes)
    }

    async fn delete(&self, name: &str) -> Result<()> {
        let _guard = self.locks.lock(&name.to_owned()).await;
        match self.find_deletable(name).await? {
            Some(_) => self.folders.remove(name).await,
            None => Ok(()),
        }
    }

    async fn capacity(&self, name: &str) -> Result<u64> {
        Ok(match self.find(name).await? {
            LocalVolumeBacking::Directory(_) => DIRECTORY_CAPACITY,
            LocalVolumeBacking::Image(_, bytes) => bytes,
        })
    }
}
