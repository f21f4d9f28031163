//! Safely resolves and bind-mounts the `subPath` of a volume mount.
//!
//! A container may be able to write to the volume and plant symlinks that lead anywhere. As upstream, a
//! symlink is allowed if it stays inside the volume, which the kernel enforces during path resolution. The
//! resolved file is then bind-mounted at a kubelet-owned path, because a runtime takes a path, and a path
//! inside the volume could be swapped between the check and its use.

use std::{
    io,
    os::fd::{AsFd, OwnedFd},
    path::{Component, Path, PathBuf},
};

use kube_node_host::safe_dir::{FileModeAndOwner, SafeDir, has_file_type, proc_fd_path};
use kube_node_host::sys::{self, O_PATH, PathResolutionMode, Propagation};
use rustix::{
    fs::{FileType, Mode, OFlags, fstat, mkdirat, openat},
    io::Errno,
};

use crate::{
    host::files::{create_kubelet_dir, create_parent_dir},
    seam::MountPropagation,
};

/// How often path resolution is attempted while concurrent renames make it fail with `EAGAIN`.
const MAX_OPEN_ATTEMPTS: usize = 1000;

/// Resolves the symlinks in the existing part of `sub`, if the kernel refuses one although it ends inside the volume,
/// as an absolute one may. The result is untrusted, and must be opened with [`find`].
pub(super) fn resolve_absolute_links(volume: &SafeDir, sub: &Path) -> Option<PathBuf> {
    let is_refused = find(volume, sub).is_err_and(|error| Errno::from_io_error(&error) == Some(Errno::XDEV));
    if !is_refused {
        return None;
    }

    let root = std::fs::read_link(proc_fd_path(volume)).ok()?;
    let (existing, resolved) =
        sub.ancestors().find_map(|part| Some((part, root.join(part).canonicalize().ok()?)))?;
    let inside = resolved.strip_prefix(&root).ok()?;
    let missing = sub.strip_prefix(existing).ok()?;
    Some(Path::new(".").iter().chain(inside).chain(missing).collect())
}

/// Opens `sub` beneath a volume. Returns `None` if it does not exist.
pub(super) fn find(volume: &SafeDir, sub: &Path) -> io::Result<Option<OwnedFd>> {
    let flags = O_PATH | OFlags::CLOEXEC;
    for _ in 0..MAX_OPEN_ATTEMPTS {
        match sys::open_beneath(volume.as_fd(), sub, flags, Mode::empty(), PathResolutionMode::LinksAndMounts)
        {
            Ok(found) => return Ok(Some(found)),
            Err(Errno::NOENT) => return Ok(None),
            Err(Errno::AGAIN) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(Errno::AGAIN.into())
}

/// Creates the missing directories of `sub` beneath a volume, with the volume's mode and owner.
pub(super) fn create_dirs(volume: &SafeDir, sub: &Path) -> io::Result<OwnedFd> {
    let volume_stat = fstat(volume)?;
    let access = FileModeAndOwner {
        mode: sys::mode(volume_stat.st_mode) & 0o7777,
        owner: Some(volume_stat.st_uid),
        group: Some(volume_stat.st_gid),
    };
    let mut current = volume.as_fd().try_clone_to_owned()?;
    let mut path = PathBuf::new();
    for name in sub.components().filter(|part| matches!(part, Component::Normal(_))) {
        path.push(name);
        current = match find(volume, &path)? {
            Some(found) => found,
            None => create_dir(volume, &path, &current, access)?,
        };
    }
    Ok(current)
}

fn create_dir(
    volume: &SafeDir,
    path: &Path,
    parent: &OwnedFd,
    access: FileModeAndOwner,
) -> io::Result<OwnedFd> {
    let name = path.file_name().unwrap_or_default();
    match mkdirat(parent, name, Mode::from_raw_mode(0o700)) {
        // Another container created the directory concurrently, or the path is a dangling symlink.
        Err(Errno::EXIST) => return find(volume, path)?.ok_or_else(|| Errno::EXIST.into()),
        created => created?,
    }
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let created = openat(parent, name, flags, Mode::empty())?;
    access.apply(&created)?;
    Ok(created)
}

/// Bind-mounts the opened file at `target` and returns the path for the runtime. Without root nothing can be
/// mounted and no container runs, so the file's own path is returned.
pub(super) fn bind_mount(
    found: &OwnedFd,
    target: &Path,
    propagation: MountPropagation,
) -> io::Result<PathBuf> {
    if !rustix::process::geteuid().is_root() {
        return std::fs::read_link(proc_fd_path(found));
    }
    create_mount_point(target, has_file_type(&fstat(found)?, FileType::Directory))?;
    sys::bind(found.as_fd(), target)?;
    let change = match propagation {
        MountPropagation::Private => Propagation::Private,
        MountPropagation::HostToContainer => Propagation::Downstream,
        MountPropagation::Bidirectional => return Ok(target.to_owned()),
    };
    sys::propagate(target, change)?;
    Ok(target.to_owned())
}

/// Creates a mount point of the right type. A mount from an earlier start of the container is detached, which
/// does not affect containers that still use it.
fn create_mount_point(target: &Path, is_dir: bool) -> io::Result<()> {
    sys::detach(target)?;

    // The old mount point may be of the other type.
    let removed = if target.is_dir() { std::fs::remove_dir(target) } else { std::fs::remove_file(target) };
    if let Err(error) = removed
        && error.kind() != io::ErrorKind::NotFound
    {
        return Err(error);
    }

    if is_dir {
        return create_kubelet_dir(target);
    }
    create_parent_dir(target)?;
    std::fs::File::create_new(target)?;
    Ok(())
}
