//! Stages and publishes local volumes. Only an image with a filesystem is mounted at its staging path.

use std::{io::ErrorKind, os::unix::fs::FileTypeExt, path::Path};

use async_trait::async_trait;
use kube_node_host::usage::measure_dir;

use super::{LocalVolumeBacking, LocalVolumes, image};
use crate::{
    Error, Result,
    host::{availability::disk_availability, blocking::blocking},
    seam::{
        ExpandVolume, NodeInfo, PublishVolume, StageVolume, StorageCapabilities, StoragePlugin, VolumeRef,
        VolumeStats,
    },
    storage::volumes::{
        filesystem::{is_mounted, mount, unmount, with_option},
        manager::io,
    },
};

#[async_trait]
impl StoragePlugin for LocalVolumes {
    fn name(&self) -> &str {
        &self.name
    }

    fn capabilities(&self) -> StorageCapabilities {
        StorageCapabilities { fs_group: false, read_only: true, block: true, expansion: true }
    }

    async fn stage(&self, request: &StageVolume) -> Result<()> {
        let _guard = self.locks.lock(&request.volume.id).await;
        match (self.find(&request.volume.id).await?, request.options.block) {
            (LocalVolumeBacking::Directory(_), false) => Ok(()),
            (LocalVolumeBacking::Directory(_), true) => {
                Err(Error::Invalid("a directory is no raw block volume".to_owned()))
            }
            (LocalVolumeBacking::Image(path, _), true) => image::attach(&path).await.map(drop),
            (LocalVolumeBacking::Image(path, _), false) => {
                let options = with_option(&request.mount_flags, "loop", true);
                mount(path.as_os_str(), &request.staging_path, &request.fs_type, &options).await
            }
        }
    }

    async fn unstage(&self, volume: &VolumeRef, staging_path: &Path) -> Result<()> {
        let _guard = self.locks.lock(&volume.id).await;
        unmount(staging_path).await?;
        match self.find(&volume.id).await {
            Ok(LocalVolumeBacking::Image(path, _)) => image::detach(&path).await,
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }

    async fn publish(&self, request: &PublishVolume) -> Result<()> {
        let _guard = self.locks.lock(&request.volume.id).await;
        let target = &request.target_path;
        let not_staged = || Error::Conflict("the volume is not staged".to_owned());
        let (source, flags) = match self.find(&request.volume.id).await? {
            LocalVolumeBacking::Directory(path) => (path, request.mount_flags.as_slice()),
            LocalVolumeBacking::Image(path, _) if request.options.block => {
                let device = image::loop_devices(&path).await?.pop().ok_or_else(not_staged)?;
                create_mount_file(target).await?;
                (device, &[][..])
            }
            LocalVolumeBacking::Image(..) if is_mounted(&request.staging_path).await? => {
                (request.staging_path.clone(), &[][..])
            }
            LocalVolumeBacking::Image(..) => return Err(not_staged()),
        };
        mount(
            source.as_os_str(),
            target,
            "none",
            &with_option(&with_option(flags, "bind", true), "ro", request.read_only),
        )
        .await
    }

    async fn unpublish(&self, volume: &VolumeRef, target_path: &Path) -> Result<()> {
        let _guard = self.locks.lock(&volume.id).await;
        unmount(target_path).await?;
        let path = target_path.to_owned();
        blocking(move || {
            match if path.is_dir() { std::fs::remove_dir(&path) } else { std::fs::remove_file(&path) } {
                Err(error) if error.kind() != ErrorKind::NotFound => Err(io("remove", &path)(error)),
                _ => Ok(()),
            }
        })
        .await
    }

    async fn stats(&self, volume: &VolumeRef, path: &Path) -> Result<VolumeStats> {
        let stored = self.find_published(volume, path).await?;
        let path = path.to_owned();
        blocking(move || usage(&stored, &path)).await
    }

    async fn expand(&self, request: &ExpandVolume) -> Result<()> {
        let _guard = self.locks.lock(&request.volume.id).await;
        let LocalVolumeBacking::Image(path, current_size) =
            self.find_published(&request.volume, &request.path).await?
        else {
            return Ok(());
        };
        let is_block = is_device(&request.path);
        image::grow(&path, current_size, request.bytes, (!is_block).then_some(&request.path)).await
    }

    async fn node_info(&self) -> Result<NodeInfo> {
        Ok(self.node.clone())
    }
}

impl LocalVolumes {
    async fn find_published(&self, volume: &VolumeRef, path: &Path) -> Result<LocalVolumeBacking> {
        let stored = self.find(&volume.id).await?;
        if is_mounted(path).await? {
            Ok(stored)
        } else {
            Err(Error::not_found("mount", path.to_string_lossy()))
        }
    }
}

fn is_device(path: &Path) -> bool {
    path.metadata().is_ok_and(|found| found.file_type().is_block_device())
}

/// Creates an empty file as the mount point for a block device.
async fn create_mount_file(path: &Path) -> Result<()> {
    match tokio::fs::File::create_new(path).await {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(io("create", path)(error)),
        _ => Ok(()),
    }
}

fn usage(stored: &LocalVolumeBacking, path: &Path) -> Result<VolumeStats> {
    let [bytes, inodes] = disk_availability(path);
    let (used_bytes, inodes_used) = match stored {
        LocalVolumeBacking::Image(_, size) if is_device(path) => {
            return Ok(VolumeStats { capacity_bytes: *size, ..VolumeStats::default() });
        }
        LocalVolumeBacking::Image(..) => {
            (bytes.capacity.saturating_sub(bytes.available), inodes.capacity.saturating_sub(inodes.available))
        }
        LocalVolumeBacking::Directory(_) => {
            measure_dir(path).map(|found| (found.bytes, found.files)).map_err(io("measure", path))?
        }
    };
    Ok(VolumeStats { capacity_bytes: bytes.capacity, used_bytes, inodes: inodes.capacity, inodes_used })
}
