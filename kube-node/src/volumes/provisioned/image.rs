//! Files that are used as disks, through loop devices.

use std::{
    fs::{self, File},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use rustix::{fs::FallocateFlags, io::Errno};

use crate::volumes::filesystem::{self, run};
use crate::volumes::{blocking, dirs, manager::io};
use crate::{Error, Result};

const BLOCK: u64 = 4096;
/// The smallest image: `mkfs.ext4` needs some room.
const LEAST: u64 = 1 << 20;

pub(super) fn whole_blocks(bytes: u64) -> Result<u64> {
    bytes
        .max(LEAST)
        .checked_next_multiple_of(BLOCK)
        .ok_or_else(|| Error::Invalid(format!("{bytes} bytes are too many")))
}

/// Makes an image, with a file system if one is named. It appears whole or not at all.
pub(super) async fn create(path: PathBuf, bytes: u64, kind: Option<&String>) -> Result<()> {
    // No volume is called so.
    let fresh = path.with_file_name(format!(".{}", path.file_name().unwrap_or_default().display()));
    let made = async {
        let file = fresh.clone();
        blocking(move || blank(&file, bytes).map_err(io("allocate", &file))).await?;
        if let Some(kind) = kind {
            filesystem::format(&fresh, kind).await?;
        }
        let file = fresh.clone();
        blocking(move || install(&file, &path).map_err(io("create", &path))).await
    };
    let made = made.await;
    if made.is_err() {
        let _unless_absent = tokio::fs::remove_file(&fresh).await;
    }
    made
}

fn blank(path: &Path, bytes: u64) -> std::io::Result<()> {
    path.parent().map_or(Ok(()), dirs::make)?;
    allocate(&File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?, bytes)
}

fn install(fresh: &Path, path: &Path) -> std::io::Result<()> {
    File::open(fresh)?.sync_all()?;
    fs::rename(fresh, path)?;
    path.parent().map_or(Ok(()), |folder| File::open(folder)?.sync_all())
}

/// Reserves the blocks, so that a full disk fails here and not in the middle of a pod's write. What cannot fit is refused before the
/// attempt fills the disk.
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

/// The loop devices over an image.
pub(super) async fn devices(image: &Path) -> Result<Vec<PathBuf>> {
    let listed =
        run("losetup", &["--noheadings", "--output", "NAME", "--associated"], &[image.as_os_str()]).await?;
    Ok(listed.lines().map(PathBuf::from).collect())
}

/// The image's loop device, which is set up if it has none.
pub(super) async fn attach(image: &Path) -> Result<PathBuf> {
    run("losetup", &["--find", "--show", "--nooverlap"], &[image.as_os_str()]).await.map(PathBuf::from)
}

pub(super) async fn detach(image: &Path) -> Result<()> {
    for device in devices(image).await? {
        let detached = run("losetup", &["--detach"], &[device.as_os_str()]).await;
        // One that a mount has set up goes by itself, perhaps just now.
        if detached.is_err() && devices(image).await?.contains(&device) {
            return detached.map(drop);
        }
    }
    Ok(())
}

/// Grows an image that is in use, its loop device and, unless it is a raw block volume, the file system that is mounted at `mounted`.
pub(super) async fn grow(image: &Path, has: u64, bytes: u64, mounted: Option<&Path>) -> Result<()> {
    let (file, bytes) = (image.to_owned(), whole_blocks(bytes)?.max(has));
    let grow = move || {
        File::options()
            .write(true)
            .open(&file)
            .and_then(|open| allocate(&open, bytes))
            .map_err(io("grow", &file))
    };
    blocking(grow).await?;
    let device =
        devices(image).await?.pop().ok_or_else(|| Error::Conflict("the volume is not staged".to_owned()))?;
    run("losetup", &["--set-capacity"], &[device.as_os_str()]).await?;
    let Some(mounted) = mounted else { return Ok(()) };
    match filesystem::content(&device).await?.as_deref() {
        Some("xfs") => run("xfs_growfs", &[], &[mounted.as_os_str()]).await.map(drop),
        _ => run("resize2fs", &[], &[device.as_os_str()]).await.map(drop),
    }
}
