//! The Linux implementations of the system calls.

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
use rustix::process::Pid;
use rustix::thread::{CpuSet, sched_setaffinity};

use super::{InotifyEvents, PathResolutionMode, Propagation};

/// Opens a file without read access, and without side effects on FIFOs or devices.
pub const O_PATH: OFlags = OFlags::PATH;

/// Calls `openat2` with `RESOLVE_BENEATH`.
pub fn open_beneath(
    dir: BorrowedFd<'_>,
    path: &Path,
    flags: OFlags,
    mode: Mode,
    resolution: PathResolutionMode,
) -> Result<OwnedFd> {
    let restrictions = match resolution {
        PathResolutionMode::Strict => ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV,
        PathResolutionMode::LinksAndMounts => ResolveFlags::empty(),
    };
    openat2(dir, path, flags, mode, ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS | restrictions)
}

/// Changes the owner of an open file, including one opened with `O_PATH`.
pub fn chown(file: BorrowedFd<'_>, owner: Option<Uid>, group: Option<Gid>) -> Result<()> {
    chownat(file, "", owner, group, AtFlags::EMPTY_PATH)
}

/// Mounts a virtual file system with `nosuid` and `nodev`.
pub fn mount(kind: &str, target: &Path, options: &CStr) -> Result<()> {
    rustix::mount::mount(kind, target, kind, MountFlags::NOSUID | MountFlags::NODEV, options)
}

/// Changes the options of a file system that [`mount`] has mounted.
pub fn remount(target: &Path, options: &CStr) -> Result<()> {
    rustix::mount::mount_remount(target, MountFlags::NOSUID | MountFlags::NODEV, options)
}

/// Bind-mounts an open file or directory at `target`.
pub fn bind(file: BorrowedFd<'_>, target: &Path) -> Result<()> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    let tree = open_tree(file, "", flags | OpenTreeFlags::AT_EMPTY_PATH)?;
    move_mount(&tree, "", CWD, target, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)
}

/// Changes a mount's propagation.
pub fn propagate(target: &Path, propagation: Propagation) -> Result<()> {
    let flags = match propagation {
        Propagation::Private => MountPropagationFlags::PRIVATE,
        Propagation::Downstream => MountPropagationFlags::DOWNSTREAM,
        Propagation::Shared => MountPropagationFlags::SHARED,
    };
    mount_change(target, flags)
}

/// Lazily unmounts `target`, if it is mounted. A busy mount is released when its last user is gone.
pub fn detach(target: &Path) -> Result<()> {
    match unmount(target, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW) {
        Err(Errno::INVAL | Errno::NOENT) => Ok(()),
        result => result,
    }
}

/// Returns a non-blocking inotify descriptor that becomes readable when `events` occur in `dir`.
pub fn inotify(dir: &Path, events: InotifyEvents) -> Result<OwnedFd> {
    let appears = WatchFlags::CREATE | WatchFlags::MOVED_TO;
    let names = appears | WatchFlags::MOVED_FROM | WatchFlags::DELETE;
    let flags = match events {
        InotifyEvents::Writes => appears | WatchFlags::MODIFY,
        InotifyEvents::Names => names,
        InotifyEvents::Files => names | WatchFlags::CLOSE_WRITE,
    };
    let watch = init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC)?;
    add_watch(&watch, dir, flags)?;
    Ok(watch)
}

/// Lets a process run on every CPU of its cpuset.
pub fn reset_cpu_affinity(pid: Pid) -> Result<()> {
    // The kernel intersects the mask with the cpuset.
    let mut all = CpuSet::new();
    for cpu in 0..CpuSet::MAX_CPU {
        all.set(cpu);
    }
    sched_setaffinity(Some(pid), &all)
}
