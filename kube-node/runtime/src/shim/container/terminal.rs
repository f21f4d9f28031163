//! Allocates ptys from the container's own `devpts`, so that their names are valid inside it.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::{FileType, Mode, OFlags, ResolveFlags, fstat, major, minor, openat2};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, unlockpt};

use super::mounts;
use super::resolve::{PathKind, RootDir};
use crate::shim::sys::MountRecursion;

// The device numbers of the pty multiplexer, from the kernel's `devices.txt`.
const PTMX_MAJOR: u32 = 5;
const PTMX_MINOR: u32 = 2;

/// The master and slave ends of a pty.
#[derive(Debug)]
pub(super) struct PtyPair {
    pub(super) master: OwnedFd,
    pub(super) slave: OwnedFd,
}

/// Opens a new pty in the container whose rootfs is `root`.
pub(super) fn open(root: BorrowedFd<'_>) -> io::Result<PtyPair> {
    let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
    let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_MAGICLINKS;
    let master = openat2(root, "dev/pts/ptmx", flags, Mode::empty(), resolve)?;

    // The container's filesystem is untrusted, so another file may have that name.
    let stat = fstat(&master)?;
    let is_ptmx = FileType::from_raw_mode(stat.st_mode) == FileType::CharacterDevice
        && major(stat.st_rdev) == PTMX_MAJOR
        && minor(stat.st_rdev) == PTMX_MINOR;
    if !is_ptmx {
        return Err(io::Error::other("/dev/pts/ptmx is not a terminal"));
    }

    unlockpt(&master)?;
    // Open the slave through the master rather than by name, which could refer to another terminal.
    let slave = ioctl_tiocgptpeer(&master, OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)?;
    Ok(PtyPair { master, slave })
}

/// Bind-mounts the pty at `/dev/console`.
pub(super) fn mount_console(root: &RootDir, terminal: &PtyPair) -> io::Result<()> {
    let target = root.create(Path::new("/dev/console"), PathKind::File)?;
    let tree = mounts::clone_at(terminal.slave.as_fd(), MountRecursion::Single)?;
    mounts::attach(&tree, &target.fd)
}
