//! Stubs for platforms other than Linux, which all fail with `ENOSYS`.

use std::ffi::CStr;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::{Gid, Mode, OFlags, Uid};
use rustix::io::{Errno, Result};

use super::{InotifyEvents, PathResolutionMode, Propagation};

pub const O_PATH: OFlags = OFlags::NONBLOCK;

pub fn open_beneath(
    _: BorrowedFd<'_>,
    _: &Path,
    _: OFlags,
    _: Mode,
    _: PathResolutionMode,
) -> Result<OwnedFd> {
    Err(Errno::NOSYS)
}

pub fn chown(_: BorrowedFd<'_>, _: Option<Uid>, _: Option<Gid>) -> Result<()> {
    Err(Errno::NOSYS)
}

pub fn mount(_: &str, _: &Path, _: &CStr) -> Result<()> {
    Err(Errno::NOSYS)
}

pub fn remount(_: &Path, _: &CStr) -> Result<()> {
    Err(Errno::NOSYS)
}

pub fn bind(_: BorrowedFd<'_>, _: &Path) -> Result<()> {
    Err(Errno::NOSYS)
}

pub fn propagate(_: &Path, _: Propagation) -> Result<()> {
    Err(Errno::NOSYS)
}

pub fn detach(_: &Path) -> Result<()> {
    Err(Errno::NOSYS)
}

pub fn inotify(_: &Path, _: InotifyEvents) -> Result<OwnedFd> {
    Err(Errno::NOSYS)
}

pub fn reset_cpu_affinity(_: rustix::process::Pid) -> rustix::io::Result<()> {
    Err(rustix::io::Errno::NOSYS)
}
