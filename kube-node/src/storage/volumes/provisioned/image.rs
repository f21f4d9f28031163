//! Disk image files, used through loop devices.

use std::{
    fs::{self, File},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use rustix::{fs::FallocateFlags, io::Errno};

use crate::{
    Error, Result,
    host::{blocking::blocking, files::create_parent_dir},
    storage::volumes::{
        filesystem::{self, run},
        manager::io,
    },
};

const BLOCK_SIZE: u64 = 4096;
/// The minimum image size, because `mkfs.ext4` needs some space.
const MIN_IMAGE_SIZE: u64 = 1 << 20;

pub(super) fn round_up_size(bytes: u64) -> Result<u64> {
    bytes
        .max(MIN_IMAGE_SIZE)
        .checked_next_multiple_of(BLOCK_SIZE)
        .ok_or_else(|| Error::Invalid(format!("{bytes} bytes are too many")))
}

/// Creates an image atomically, and formats it if a filesystem type is given.
pub(super) async fn create(path: PathBuf, bytes: u64, fs_type: Option<&str>) -> Result<()> {
    // The temporary file's name starts with a dot, which no volume name can.
    let temp_path = path.with_file_name(format!(".{}", path.file_name().unwrap_or_default().display()));
    let result = create_through(&temp_path, path, bytes, fs_type).await;
    if result.is_err() {
        // The failure may have come before the file was created.
        let _ = tokio::fs::remove_file(&temp_path).await;
    }
    result
}

async fn create_through(temp_path: &Path, path: PathBuf, bytes: u64, fs_type: Option<&str>) -> Result<()> {
    let file = temp_path.to_owned();
    blocking(move || create_blank(&file, bytes).map_err(io("allocate", &file))).await?;

    if let Some(fs_type) = fs_type {
        filesystem::format(temp_path, fs_type).await?;
    }

    let file = temp_path.to_owned();
    blocking(move || commit(&file, &path).map_err(io("create", &path))).await
}

fn create_blank(path: &Path, bytes: u64) -> std::io::Result<()> {
    create_parent_dir(path)?;
    let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    allocate(&file, bytes)
}

/// Renames a finished image, such that a crash leaves either all of it or none at `path`.
fn commit(temp_path: &Path, path: &Path) -> std::io::Result<()> {
    File::open(temp_path)?.sync_all()?;
    fs::rename(temp_path, path)?;
    if let Some(dir) = path.parent() {
        File::open(dir)?.sync_all()?;
    }
    Ok(())
}

/// Preallocates the blocks, so that a full disk fails here and not during a pod's write. A size that cannot
/// fit is rejected before it fills the disk.
fn allocate(file: &File, bytes: u64) -> std::io::Result<()> {
    let disk = rustix::fs::fstatvfs(file)?;
    if bytes.saturating_sub(file.metadata()?.len()) > disk.f_bavail * disk.f_frsize {
        return Err(Errno::NOSPC.into());
    }
    match rustix::fs::fallocate(file, FallocateFlags::empty(), 0, bytes) {
        Err(Errno::OPNOTSUPP) => file.set_len(bytes)?,
        allocated => allocated?,
    }
    file.sync_all()
}

/// Returns the loop devices that are backed by an image.
pub(super) async fn loop_devices(image: &Path) -> Result<Vec<PathBuf>> {
    let listed =
        run("losetup", &["--noheadings", "--output", "NAME", "--associated"], &[image.as_os_str()]).await?;
    Ok(listed.lines().map(PathBuf::from).collect())
}

/// Returns the image's loop device, and sets one up if there is none.
pub(super) async fn attach(image: &Path) -> Result<PathBuf> {
    run("losetup", &["--find", "--show", "--nooverlap"], &[image.as_os_str()]).await.map(PathBuf::from)
}

pub(super) async fn detach(image: &Path) -> Result<()> {
    for device in loop_devices(image).await? {
        let detached = run("losetup", &["--detach"], &[device.as_os_str()]).await;
        // A loop device that `mount` set up is released automatically, so a failed detach is an error only if
        // the device still exists.
        if detached.is_err() && loop_devices(image).await?.contains(&device) {
            return detached.map(drop);
        }
    }
    Ok(())
}

/// Grows an image that is in use and its loop device. Unless it is a raw block volume, also grows the
/// filesystem that is mounted at `mounted`.
pub(super) async fn grow(image: &Path, current_size: u64, bytes: u64, mounted: Option<&Path>) -> Result<()> {
    let file = image.to_owned();
    let bytes = round_up_size(bytes)?.max(current_size);
    blocking(move || {
        let opened = File::options().write(true).open(&file).map_err(io("grow", &file))?;
        allocate(&opened, bytes).map_err(io("grow", &file))
    })
    .await?;

    let device = loop_devices(image).await?.pop().ok_or_else(not_staged)?;
    run("losetup", &["--set-capacity"], &[device.as_os_str()]).await?;

    if let Some(mounted) = mounted {
        filesystem::grow(&device, mounted).await?;
    }
    Ok(())
}

pub(super) fn not_staged() -> Error {
    Error::Conflict("the volume is not staged".to_owned())
}
