//! Stages and publishes local volumes. Only an image with a filesystem is mounted at its staging path.

use std::{io::ErrorKind, os::unix::fs::FileTypeExt, path::Path};

use async_trait::async_trait;
use kube_node_host::usage::measure_dir;

use super::{LocalVolumeBacking, LocalVolumes, image};
use crate::{
    Error, Result,
    host::{
        availability::{FsAvailability, disk_availability},
        blocking::blocking,
    },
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
        let is_block = request.options.block;
        match self.find(&request.volume.id).await? {
            LocalVolumeBacking::Directory(_) if is_block => {
                Err(Error::Invalid("a directory is no raw block volume".to_owned()))
            }
            LocalVolumeBacking::Directory(_) => Ok(()),
            LocalVolumeBacking::Image(path, _) if is_block => image::attach(&path).await.map(drop),
            LocalVolumeBacking::Image(path, _) => {
                let options = with_option(&request.mount_flags, "loop");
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

        let mut options = Vec::new();
        let source = match self.find(&request.volume.id).await? {
            LocalVolumeBacking::Directory(path) => {
                // An image gets the mount flags when it is staged, but a directory has only this mount.
                options.extend_from_slice(&request.mount_flags);
                path
            }
            LocalVolumeBacking::Image(path, _) if request.options.block => {
                let device = image::loop_devices(&path).await?.pop().ok_or_else(image::not_staged)?;
                create_mount_file(target).await?;
                device
            }
            LocalVolumeBacking::Image(..) => {
                if !is_mounted(&request.staging_path).await? {
                    return Err(image::not_staged());
                }
                request.staging_path.clone()
            }
        };

        options.push("bind".to_owned());
        if request.read_only {
            options.push("ro".to_owned());
        }
        mount(source.as_os_str(), target, "none", &options).await
    }

    async fn unpublish(&self, volume: &VolumeRef, target_path: &Path) -> Result<()> {
        let _guard = self.locks.lock(&volume.id).await;
        unmount(target_path).await?;

        let path = target_path.to_owned();
        blocking(move || {
            let removed =
                if path.is_dir() { std::fs::remove_dir(&path) } else { std::fs::remove_file(&path) };
            match removed {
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
        let mounted = if is_device(&request.path) { None } else { Some(request.path.as_path()) };
        self.make_room(path.clone(), request.bytes.saturating_sub(current_size)).await?;
        image::grow(&path, current_size, request.bytes, mounted).await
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
    let FsAvailability { bytes, inodes } = disk_availability(path);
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
