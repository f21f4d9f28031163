//! Deletes local volumes, at once or by way of the trash.

use std::path::PathBuf;

use jiff::Timestamp;
use serde_json::Value;

use super::{LocalVolumeBacking, LocalVolumes, image};
use crate::{
    Error, Result, VolumeFolders,
    host::blocking::blocking,
    storage::volumes::{Trash, TrashedVolume, trash::Added},
};

impl LocalVolumes {
    /// Deletes a volume, but keeps its data and `record` for three days from `now`. Succeeds if the volume does not
    /// exist. If the disk has no room for the record, and no older volume to give up, the data is erased at once.
    ///
    /// The [`Kubelet`](crate::Kubelet) that has these volumes erases them when their time is up, and the oldest ones
    /// earlier if their disk runs short. So does a new image that needs their space.
    ///
    /// # Errors
    /// [`Error::Conflict`] if the volume is staged, or was not created as a volume.
    pub async fn move_to_trash(&self, name: &str, record: Value, now: Timestamp) -> Result<()> {
        let _guard = self.locks.lock(&name.to_owned()).await;
        let Some(path) = self.find_deletable(name).await? else { return Ok(()) };

        let trash = self.trash();
        if blocking(move || trash.add(&path, &record, now)).await? == Added::NoSpace {
            tracing::warn!(volume = name, "the disk is full, so a deleted volume is not kept");
        }

        // Unless the disk was full, only the mark of a volume is left.
        self.folders.remove(name).await
    }

    /// Returns the deleted volumes that can be restored, oldest first.
    ///
    /// # Errors
    /// Fails if a trash cannot be read.
    pub async fn list_trash(&self) -> Result<Vec<TrashedVolume>> {
        let trash = self.trash();
        blocking(move || trash.list()).await
    }

    /// Puts a deleted volume back, whole or not at all.
    ///
    /// # Errors
    /// [`Error::NotFound`] if the trash does not have it, and [`Error::Conflict`] if a volume of that name exists.
    pub async fn restore_from_trash(&self, name: &str) -> Result<()> {
        let _guard = self.locks.lock(&name.to_owned()).await;
        let exists = match self.find(name).await {
            Ok(_) => true,
            Err(error) if error.is_not_found() => false,
            Err(error) => return Err(error),
        };

        let trash = self.trash();
        let name = name.to_owned();
        blocking(move || {
            let path = trash.original_path(&name)?;
            if exists {
                return Err(Error::Conflict(format!("volume {name:?} exists, and is not overwritten")));
            }
            VolumeFolders::mark_as_volume(&path)?;
            trash.restore(&name)
        })
        .await
    }

    /// Erases a deleted volume for good.
    ///
    /// # Errors
    /// [`Error::NotFound`] if the trash does not have it.
    pub async fn purge_from_trash(&self, name: &str) -> Result<()> {
        let trash = self.trash();
        let name = name.to_owned();
        blocking(move || trash.purge(&name)).await
    }

    pub(crate) fn trash(&self) -> Trash {
        Trash::of(&self.folders)
    }

    /// Erases deleted volumes if an image needs their space to grow by `bytes`.
    pub(super) async fn make_room(&self, image: PathBuf, bytes: u64) -> Result<()> {
        let trash = self.trash();
        blocking(move || trash.make_room(&image, bytes)).await
    }

    /// Returns the path of a volume that may be deleted, or `None` if it does not exist.
    pub(super) async fn find_deletable(&self, name: &str) -> Result<Option<PathBuf>> {
        self.folders.release(name).await?;

        let path = match self.find(name).await {
            Ok(LocalVolumeBacking::Image(path, _)) if !image::loop_devices(&path).await?.is_empty() => {
                return Err(Error::Conflict(format!("volume {name:?} is still staged")));
            }
            Ok(LocalVolumeBacking::Image(path, _) | LocalVolumeBacking::Directory(path)) => path,
            Err(error) if error.is_not_found() => return Ok(None),
            Err(error) => return Err(error),
        };

        VolumeFolders::check_is_volume(&path).await?;
        Ok(Some(path))
    }
}
