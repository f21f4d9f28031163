//! Prevents containers from overwriting the shim's binary.
//!
//! Until it calls `exec`, a container process runs the shim's binary, and `/proc/self/exe` reaches that file
//! regardless of the root directory. An image whose entrypoint is `/proc/self/exe` can thus execute it and
//! then open it for writing (CVE-2019-5736). Shims are therefore executed from a detached, read-only mount of
//! the binary: a file opened through it cannot be written by any user, and no container can reach the mount
//! to change that.

use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::CWD;
use rustix::mount::{OpenTreeFlags, open_tree};

use super::sys::{MountAttrChange, MountRecursion, change_mount};

/// A binary that cannot be written through its processes' `/proc/PID/exe` links.
#[derive(Debug)]
pub(super) struct ReadOnlyBinary(OwnedFd);

impl ReadOnlyBinary {
    pub(super) fn new(program: &Path) -> io::Result<Self> {
        let mount =
            open_tree(CWD, program, OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC)?;
        change_mount(mount.as_fd(), MountRecursion::Single, MountAttrChange::READ_ONLY)?;
        Ok(Self(mount))
    }

    /// Returns the binary's path, which is valid while this value lives, in this process and in children that
    /// have not called `exec` yet.
    pub(super) fn path(&self) -> PathBuf {
        Path::new("/proc/self/fd").join(self.0.as_raw_fd().to_string())
    }
}
