//! Applies a container's masked and read-only paths.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{FileType, fstat, makedev};
use rustix::mount::MountAttrFlags;

use super::mounts::{self, MountOptions};
use super::resolve::RootDir;
use super::{ErrorContext, Result};
use crate::shim::sys::MountRecursion;

/// Masks each existing path with an empty directory or `/dev/null`.
pub(super) fn mask(root: &RootDir, paths: &[PathBuf]) -> Result<()> {
    for path in paths {
        let context = || format!("mask {}", path.display());
        let Some(target) = root.find(path).during(context)? else { continue };
        let is_dir = FileType::from_raw_mode(fstat(&target).during(context)?.st_mode) == FileType::Directory;
        let cover = if is_dir { empty_tmpfs() } else { host_dev_null() };
        mounts::attach(&cover.during(context)?, &target).during(context)?;
    }
    Ok(())
}

/// Creates a detached, empty, read-only tmpfs.
pub(super) fn empty_tmpfs() -> std::io::Result<OwnedFd> {
    let options = ["ro", "nosuid", "nodev", "noexec", "size=0k", "mode=755"].map(str::to_owned);
    mounts::new_filesystem("tmpfs", Path::new("tmpfs"), &MountOptions::parse(&options))
}

/// Returns a detached bind mount of the host's `/dev/null`, because the container's may have been replaced.
fn host_dev_null() -> std::io::Result<OwnedFd> {
    let tree = mounts::clone_tree(Path::new("/dev/null"), MountRecursion::Single)?;
    if !is_null_device(tree.as_fd())? {
        return Err(std::io::Error::other("the host's /dev/null is not the null device"));
    }
    Ok(tree)
}

/// Returns whether an open file is the null device, under whatever path.
pub(super) fn is_null_device(file: BorrowedFd<'_>) -> std::io::Result<bool> {
    // The numbers are fixed by the kernel's `devices.txt`.
    const NULL_MAJOR: u32 = 1;
    const NULL_MINOR: u32 = 3;

    let stat = fstat(file)?;
    let is_character_device = FileType::from_raw_mode(stat.st_mode) == FileType::CharacterDevice;
    Ok(is_character_device && stat.st_rdev == makedev(NULL_MAJOR, NULL_MINOR))
}

/// Bind-mounts each path onto itself, recursively read-only.
pub(super) fn make_read_only(root: &RootDir, paths: &[PathBuf]) -> Result<()> {
    for path in paths {
        let context = || format!("make {} read-only", path.display());
        let Some(target) = root.find(path).during(context)? else { continue };
        let tree = mounts::clone_at(target.as_fd(), MountRecursion::Recursive).during(context)?;
        mounts::add_attributes(tree.as_fd(), MountRecursion::Recursive, MountAttrFlags::MOUNT_ATTR_RDONLY)
            .during(context)?;
        mounts::attach(&tree, &target).during(context)?;
    }
    Ok(())
}
