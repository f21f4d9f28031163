use std::ffi::CStr;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::inotify::{CreateFlags, WatchFlags, add_watch, init};
use rustix::fs::{AtFlags, CWD, Gid, Mode, OFlags, ResolveFlags, Uid, chownat, openat2};
use rustix::io::{Errno, Result};
use rustix::mount::{
    MountFlags, MountPropagationFlags, MoveMountFlags, OpenTreeFlags, UnmountFlags, mount_change, move_mount,
    open_tree, unmount,
};

use super::{Cross, Events, Propagation};

/// Opens without reading: it does nothing to a pipe or a device.
pub const O_PATH: OFlags = OFlags::PATH;

/// `openat2` with `RESOLVE_BENEATH`.
pub fn open_beneath(
    folder: BorrowedFd<'_>,
    path: &Path,
    flags: OFlags,
    mode: Mode,
    cross: Cross,
) -> Result<OwnedFd> {
    let more = match cross {
        Cross::Nothing => ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV,
        Cross::LinksAndMounts => ResolveFlags::empty(),
    };
    openat2(folder, path, flags, mode, ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS | more)
}

/// Changes the owner of what is open, also with `O_PATH`.
pub fn chown(file: BorrowedFd<'_>, owner: Option<Uid>, group: Option<Gid>) -> Result<()> {
    chownat(file, "", owner, group, AtFlags::EMPTY_PATH)
}

/// Mounts a file system without a device, `nosuid` and `nodev`.
pub fn mount(kind: &str, place: &Path, options: &CStr) -> Result<()> {
    rustix::mount::mount(kind, place, kind, MountFlags::NOSUID | MountFlags::NODEV, options)
}

/// Bind-mounts what is open.
pub fn bind(file: BorrowedFd<'_>, place: &Path) -> Result<()> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    let tree = open_tree(file, "", flags | OpenTreeFlags::AT_EMPTY_PATH)?;
    move_mount(&tree, "", CWD, place, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)
}

/// Changes a mount's propagation.
pub fn propagate(place: &Path, propagation: Propagation) -> Result<()> {
    let flags = match propagation {
        Propagation::Private => MountPropagationFlags::PRIVATE,
        Propagation::Downstream => MountPropagationFlags::DOWNSTREAM,
    };
    mount_change(place, flags)
}

/// Unmounts what is mounted there, if anything is. A mount in use goes when its last user does.
pub fn detach(place: &Path) -> Result<()> {
    match unmount(place, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW) {
        Err(Errno::INVAL | Errno::NOENT) => Ok(()),
        done => done,
    }
}

/// A non-blocking descriptor that is readable after such events.
pub fn inotify(folder: &Path, events: Events) -> Result<OwnedFd> {
    let appears = WatchFlags::CREATE | WatchFlags::MOVED_TO;
    let names = appears | WatchFlags::MOVED_FROM | WatchFlags::DELETE;
    let flags = match events {
        Events::Writes => appears | WatchFlags::MODIFY,
        Events::Names => names,
        Events::Files => names | WatchFlags::CLOSE_WRITE,
    };
    let watch = init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC)?;
    add_watch(&watch, folder, flags)?;
    Ok(watch)
}
