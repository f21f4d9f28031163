//! Safe access to directories whose content may change at any moment, because a container can write there
//! (possibly one started by an earlier kubelet).
//!
//! Paths are relative to the open directory and resolved by the kernel, which follows no symlinks and leaves
//! neither the directory nor its file system. A concurrent swap causes an error instead of an escape. Paths
//! outside the directory are controlled by the kubelet.

mod remove;
#[cfg(test)]
mod tests;

use std::{
    ffi::{OsStr, OsString},
    fs::File,
    io::{self, Read, Write},
    os::{
        fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd},
        unix::ffi::OsStringExt,
    },
    path::{Path, PathBuf},
};

use rustix::{
    fs::{
        AtFlags, CWD, Dir, FileType, Gid, Mode, OFlags, Stat, Uid, chmodat, fstat, mkdirat, openat,
        readlinkat, renameat, symlinkat,
    },
    io::Errno,
};

use crate::sys::{self, O_PATH, PathResolutionMode};

/// The temporary name of a symlink before it is renamed into place.
const TEMP_SYMLINK_NAME: &str = "..data_tmp";

/// The mode and ownership to set on a file or directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileModeAndOwner {
    /// The permission bits, including special bits such as setgid.
    pub mode: u32,
    /// The UID to set. `None`, here or in `group`, leaves that ID unchanged.
    pub owner: Option<u32>,
    pub group: Option<u32>,
}

/// Whether a directory entry is absent, present or a mount point.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DirEntryState {
    Absent,
    Present,
    /// The entry is a mount point.
    Mounted,
}

/// An open directory whose operations cannot escape it through symlinks, `..` or mounts.
#[derive(Debug)]
pub struct SafeDir(OwnedFd);

impl AsFd for SafeDir {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl SafeDir {
    /// Opens a directory at a trusted path, chosen only by the kubelet, an administrator or a driver.
    pub fn open(path: &Path) -> io::Result<Self> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        Ok(Self(openat(CWD, path, flags, Mode::empty())?))
    }

    fn open_at(&self, path: &Path, flags: OFlags, mode: Mode) -> rustix::io::Result<OwnedFd> {
        let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
        sys::open_beneath(
            self.as_fd(),
            path,
            flags | OFlags::NOFOLLOW | OFlags::CLOEXEC,
            mode,
            PathResolutionMode::Strict,
        )
    }

    /// Opens a subdirectory. Fails if the path is a mount point or not a directory.
    pub fn open_dir(&self, path: &Path) -> io::Result<Self> {
        Ok(Self(self.open_at(path, OFlags::RDONLY | OFlags::DIRECTORY, Mode::empty())?))
    }

    /// Opens the parent directory. A container can move this directory, so the caller must check that the
    /// result is the one that it expects.
    pub(crate) fn open_parent(&self) -> io::Result<Self> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        Ok(Self(openat(&self.0, "..", flags, Mode::empty())?))
    }

    /// Opens an entry of any type with `O_PATH`, without following symlinks. The descriptor cannot be read,
    /// and opening has no side effects on FIFOs or devices.
    pub fn open_path(&self, path: &Path) -> io::Result<OwnedFd> {
        Ok(self.open_at(path, O_PATH, Mode::empty())?)
    }

    /// Returns whether `name` is absent, present or a mount point.
    pub fn entry_state(&self, name: &OsStr) -> io::Result<DirEntryState> {
        match self.open_at(Path::new(name), O_PATH, Mode::empty()) {
            Ok(_) => Ok(DirEntryState::Present),
            Err(Errno::XDEV) => Ok(DirEntryState::Mounted),
            Err(Errno::NOENT) => Ok(DirEntryState::Absent),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns an iterator over the directory's entry names.
    pub fn entry_names(&self) -> io::Result<DirEntryNames> {
        Ok(DirEntryNames(Dir::read_from(&self.0)?))
    }

    /// Reads a regular file of exactly `size` bytes. Returns `None` for any other file type or size.
    pub fn read(&self, path: &Path, size: usize) -> io::Result<Option<Vec<u8>>> {
        let found = self.open_path(path)?;
        let stat = fstat(&found)?;
        if !has_file_type(&stat, FileType::RegularFile) || usize::try_from(stat.st_size) != Ok(size) {
            return Ok(None);
        }
        let mut data = Vec::with_capacity(size);
        // `O_NONBLOCK` avoids waiting for another process's file lease.
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = File::from(openat(CWD, proc_fd_path(&found), flags, Mode::empty())?);
        file.take(size as u64 + 1).read_to_end(&mut data)?;
        Ok(Some(data))
    }

    /// Returns the target of a symlink, or `None` if `name` is not a symlink.
    pub fn read_link(&self, name: &OsStr) -> Option<PathBuf> {
        let target = readlinkat(&self.0, name, Vec::new()).ok()?;
        Some(PathBuf::from(OsString::from_vec(target.into_bytes())))
    }

    /// Creates a file. Fails if it already exists.
    pub fn create_file(&self, path: &Path, data: &[u8], access: FileModeAndOwner) -> io::Result<()> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
        let mut file = File::from(self.open_at(path, flags, Mode::from_raw_mode(0o600))?);
        file.write_all(data)?;
        access.apply(&file)
    }

    /// Creates a directory. Fails if it already exists or its parent is missing.
    pub fn create_dir(&self, path: &Path, access: FileModeAndOwner) -> io::Result<Self> {
        let parent = path.parent().unwrap_or(path);
        let name = path.file_name().unwrap_or_default();
        let parent = self.open_dir(parent)?;
        mkdirat(&parent, name, Mode::from_raw_mode(0o700))?;
        let created = parent.open_dir(Path::new(name))?;
        access.apply(&created)?;
        Ok(created)
    }

    /// Atomically makes `name` a symlink, replacing any existing entry except a directory.
    pub fn replace_symlink(&self, name: &OsStr, target: &Path) -> io::Result<()> {
        self.remove(OsStr::new(TEMP_SYMLINK_NAME))?;
        symlinkat(target, &self.0, TEMP_SYMLINK_NAME)?;
        Ok(renameat(&self.0, TEMP_SYMLINK_NAME, &self.0, name)?)
    }
}

impl FileModeAndOwner {
    /// Sets the ownership and mode of an open file.
    pub fn apply(self, file: impl AsFd) -> io::Result<()> {
        // Call chown first, because it clears the setuid and setgid bits.
        self.apply_ownership(&file)?;
        Ok(chmodat(CWD, proc_fd_path(&file), Mode::from_raw_mode(self.mode as _), AtFlags::empty())?)
    }

    /// Sets the ownership of an open file, and leaves its mode unchanged.
    pub fn apply_ownership(self, file: impl AsFd) -> io::Result<()> {
        // No container can run with an ID that the node's user namespace lacks, so no file needs it.
        let owner = self.owner.filter(|id| crate::user_namespace::has_uid(*id)).map(Uid::from_raw);
        let group = self.group.filter(|id| crate::user_namespace::has_gid(*id)).map(Gid::from_raw);
        if owner.is_none() && group.is_none() {
            return Ok(());
        }
        match sys::chown(file.as_fd(), owner, group) {
            // Ignore a denied chown when not root: no containers run then, so ownership does not matter.
            Err(Errno::PERM) if !rustix::process::geteuid().is_root() => Ok(()),
            result => Ok(result?),
        }
    }
}

/// A lazy iterator over a directory's entry names, without `.` and `..`.
#[expect(missing_debug_implementations, reason = "not a public API")]
pub struct DirEntryNames(Dir);

impl Iterator for DirEntryNames {
    type Item = io::Result<OsString>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let entry = match self.0.next()? {
                Ok(entry) => entry,
                Err(error) => return Some(Err(error.into())),
            };
            if !matches!(entry.file_name().to_bytes(), b"." | b"..") {
                return Some(Ok(OsString::from_vec(entry.file_name().to_bytes().to_vec())));
            }
        }
    }
}

/// Returns whether `stat` describes a file of the given type.
pub fn has_file_type(stat: &Stat, kind: FileType) -> bool {
    FileType::from_raw_mode(stat.st_mode) == kind
}

/// Returns the `/proc/self/fd` path of an open file, which stays valid even if the original path is renamed
/// or replaced.
pub fn proc_fd_path(fd: impl AsFd) -> String {
    format!("/proc/self/fd/{}", fd.as_fd().as_raw_fd())
}
