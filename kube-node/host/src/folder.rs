//! Folders whose content somebody else may change at any moment: a container, or one that an earlier kubelet let write there.
//!
//! What is in such a folder is named relative to it, and the kernel looks it up: it follows no link, leaves neither the folder nor its file
//! system, and whoever swaps something meanwhile gets an error and not another place. A path outside of it is the kubelet's own.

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

use crate::sys::{self, Cross, O_PATH};

/// A link that is not yet where it belongs.
const NEW_LINK: &str = "..data_tmp";

/// Whose something is, and what they may do with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Access {
    /// Permission bits, set-group-id and the like among them.
    pub mode: u32,
    /// User and group; `None` leaves them.
    pub owner: Option<u32>,
    pub group: Option<u32>,
}

/// Whether there is something by a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    Absent,
    Here,
    /// Something is mounted there.
    Mounted,
}

/// A folder that is open.
#[derive(Debug)]
pub struct Folder(OwnedFd);

impl AsFd for Folder {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl Folder {
    /// Opens a folder at a place that nobody but the kubelet, an administrator or a driver chose.
    pub fn open(path: &Path) -> io::Result<Self> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        Ok(Self(openat(CWD, path, flags, Mode::empty())?))
    }

    fn at(&self, path: &Path, flags: OFlags, mode: Mode) -> rustix::io::Result<OwnedFd> {
        let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
        sys::open_beneath(
            self.as_fd(),
            path,
            flags | OFlags::NOFOLLOW | OFlags::CLOEXEC,
            mode,
            Cross::Nothing,
        )
    }

    /// A folder in this one. Anything else by that name is an error, also a mount.
    pub fn folder(&self, path: &Path) -> io::Result<Self> {
        Ok(Self(self.at(path, OFlags::RDONLY | OFlags::DIRECTORY, Mode::empty())?))
    }

    /// Whatever is by that name, a link itself among them, to look at and not to read: opening it does nothing to a pipe or a device.
    pub fn find(&self, path: &Path) -> io::Result<OwnedFd> {
        Ok(self.at(path, O_PATH, Mode::empty())?)
    }

    /// Whether something is by that name.
    pub fn presence(&self, name: &OsStr) -> io::Result<Presence> {
        match self.at(Path::new(name), O_PATH, Mode::empty()) {
            Ok(_) => Ok(Presence::Here),
            Err(Errno::XDEV) => Ok(Presence::Mounted),
            Err(Errno::NOENT) => Ok(Presence::Absent),
            Err(error) => Err(error.into()),
        }
    }

    /// The names in this folder.
    pub fn names(&self) -> io::Result<Names> {
        Ok(Names(Dir::read_from(&self.0)?))
    }

    /// The content of a regular file that is `size` bytes long; `None` for anything else.
    pub fn read(&self, path: &Path, size: usize) -> io::Result<Option<Vec<u8>>> {
        let found = self.find(path)?;
        let stat = fstat(&found)?;
        if !is(&stat, FileType::RegularFile) || usize::try_from(stat.st_size) != Ok(size) {
            return Ok(None);
        }
        let mut data = Vec::with_capacity(size);
        // Without waiting for somebody's lease.
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = File::from(openat(CWD, itself(&found), flags, Mode::empty())?);
        file.take(size as u64 + 1).read_to_end(&mut data)?;
        Ok(Some(data))
    }

    /// Where a link points; `None` when there is none by that name.
    pub fn link(&self, name: &OsStr) -> Option<PathBuf> {
        let target = readlinkat(&self.0, name, Vec::new()).ok()?;
        Some(PathBuf::from(OsString::from_vec(target.into_bytes())))
    }

    /// Makes a file that is not there yet.
    pub fn create(&self, path: &Path, data: &[u8], access: Access) -> io::Result<()> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
        let mut file = File::from(self.at(path, flags, Mode::from_raw_mode(0o600))?);
        file.write_all(data)?;
        access.give(&file)
    }

    /// Makes a folder that is not there yet; its parent is.
    pub fn make(&self, path: &Path, access: Access) -> io::Result<Self> {
        let (parent, name) = (path.parent().unwrap_or(path), path.file_name().unwrap_or_default());
        let parent = self.folder(parent)?;
        mkdirat(&parent, name, Mode::from_raw_mode(0o700))?;
        let made = parent.folder(Path::new(name))?;
        access.give(&made)?;
        Ok(made)
    }

    /// Makes `name` a link, in the place of whatever is there but a folder.
    pub fn set_link(&self, name: &OsStr, target: &Path) -> io::Result<()> {
        self.remove(OsStr::new(NEW_LINK))?;
        symlinkat(target, &self.0, NEW_LINK)?;
        Ok(renameat(&self.0, NEW_LINK, &self.0, name)?)
    }
}

impl Access {
    /// Gives something that is open to its owner, with its mode.
    pub fn give(self, to: impl AsFd) -> io::Result<()> {
        // The owner first: a change of that takes the set-user-id and set-group-id bits away.
        self.own(&to)?;
        Ok(chmodat(CWD, itself(&to), Mode::from_raw_mode(self.mode as _), AtFlags::empty())?)
    }

    /// Gives something that is open to its owner, and leaves its mode.
    pub fn own(self, to: impl AsFd) -> io::Result<()> {
        let (owner, group) = (self.owner.map(Uid::from_raw), self.group.map(Gid::from_raw));
        if owner.is_none() && group.is_none() {
            return Ok(());
        }
        match sys::chown(to.as_fd(), owner, group) {
            // Without root nothing runs for which it would matter.
            Err(Errno::PERM) if !rustix::process::geteuid().is_root() => Ok(()),
            given => Ok(given?),
        }
    }
}

/// Names in a folder, read as they are asked for.
#[expect(missing_debug_implementations, reason = "not a public API")]
pub struct Names(Dir);

impl Iterator for Names {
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

/// Whether something is of this type.
pub fn is(stat: &Stat, kind: FileType) -> bool {
    FileType::from_raw_mode(stat.st_mode) == kind
}

/// A name for what a file descriptor is, whatever became of the name that it was opened by.
pub fn itself(fd: impl AsFd) -> String {
    format!("/proc/self/fd/{}", fd.as_fd().as_raw_fd())
}
