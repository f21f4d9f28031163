//! The directory tree of a layer during extraction. A later entry replaces an earlier one with the same name,
//! and whiteouts affect only lower layers.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{
    AtFlags, FileType, Mode, OFlags, ResolveFlags, XattrFlags, chmodat, fsetxattr, futimens, makedev,
    mkdirat, mknodat, open, openat2, statat, unlinkat,
};
use rustix::io::Errno;

use super::{fields::times, opaque_attribute};

const DIR_PATH_FLAGS: OFlags = OFlags::PATH.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);
const DIR_READ_FLAGS: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

/// The type of an existing directory entry.
#[derive(PartialEq)]
enum ExistingEntryKind {
    Directory,
    Whiteout,
    Other,
}

pub(super) struct LayerTree {
    root: OwnedFd,
    /// The current parent directory's path and descriptor, cached because archives group entries by directory.
    parent: (PathBuf, OwnedFd),
    /// Each directory's mtime, applied last because adding entries changes it. `None` marks a directory that
    /// was created implicitly as a parent.
    dir_mtimes: BTreeMap<PathBuf, Option<u64>>,
    /// The remaining memory budget for directory paths, in bytes.
    remaining_bytes: usize,
}

impl LayerTree {
    /// Opens an existing directory. The paths of the directories that are added may take `dir_path_bytes` of memory.
    pub(super) fn open(target: &Path, dir_path_bytes: usize) -> io::Result<Self> {
        let root = open(target, DIR_PATH_FLAGS, Mode::empty())?;
        let parent = (PathBuf::new(), root.try_clone()?);
        Ok(Self {
            root,
            parent,
            dir_mtimes: [(PathBuf::new(), None)].into(),
            remaining_bytes: dir_path_bytes,
        })
    }

    pub(super) fn parent(&self) -> &OwnedFd {
        &self.parent.1
    }

    pub(super) fn open_dir(&self, path: &Path) -> Result<OwnedFd, Errno> {
        self.resolve(path, DIR_READ_FLAGS)
    }

    /// Opens a directory, or returns `None` if a later entry replaced it.
    pub(super) fn open_dir_if_exists(&self, path: &Path) -> Result<Option<OwnedFd>, Errno> {
        match self.open_dir(path) {
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Makes `dir` the parent directory in which the next tar entries are created, creating any missing components.
    pub(super) fn enter(&mut self, dir: &Path) -> io::Result<()> {
        if self.parent.0.as_os_str() == dir.as_os_str() {
            return Ok(());
        }
        match self.resolve(dir, DIR_PATH_FLAGS) {
            Ok(fd) => self.parent = (dir.to_owned(), fd),
            Err(Errno::NOENT | Errno::NOTDIR) => {
                self.parent = (PathBuf::new(), self.root.try_clone()?);
                dir.iter().try_for_each(|name| self.descend(name))?;
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    fn descend(&mut self, name: &OsStr) -> io::Result<()> {
        let path = self.parent.0.join(name);
        if let found @ (None | Some(ExistingEntryKind::Whiteout)) = self.existing_entry(name)? {
            self.create_dir(name)?;
            // Set the mode explicitly, because `mkdir` applies the umask.
            chmodat(self.parent(), name, Mode::from_raw_mode(0o755), AtFlags::empty())?;
            // A directory that replaces a whiteout inherits nothing from lower layers.
            self.record_dir(&path, found.map(|_| 0))?;
        }
        let fd = self.resolve(&path, DIR_PATH_FLAGS)?;
        self.parent = (path, fd);
        Ok(())
    }

    /// Creates a directory in the current parent directory unless it exists. A directory that replaces a
    /// non-directory is made opaque, so that the lower layers stay hidden.
    pub(super) fn create_dir(&self, name: &OsStr) -> io::Result<()> {
        let make = || mkdirat(self.parent(), name, Mode::from_raw_mode(0o755));
        match make() {
            Err(Errno::EXIST) if self.existing_entry(name)? == Some(ExistingEntryKind::Directory) => Ok(()),
            Err(Errno::EXIST) => {
                unlinkat(self.parent(), name, AtFlags::empty()).and_then(|()| make())?;
                self.make_opaque(Some(name))
            }
            result => Ok(result?),
        }
    }

    /// Creates a file, link or device node in the current parent directory, replacing any existing entry with
    /// that name.
    pub(super) fn replace<T>(
        &self,
        name: &OsStr,
        make: impl Fn(&OwnedFd) -> Result<T, Errno>,
    ) -> io::Result<T> {
        match make(self.parent()) {
            Err(Errno::EXIST) => {}
            result => return Ok(result?),
        }
        match unlinkat(self.parent(), name, AtFlags::empty()) {
            Err(Errno::ISDIR) => std::fs::remove_dir_all(
                Path::new("/proc/self/fd").join(self.parent().as_raw_fd().to_string()).join(name),
            )?,
            removed => removed?,
        }
        Ok(make(self.parent())?)
    }

    /// Creates an overlayfs whiteout in the current parent directory, which hides `name` in the lower layers.
    pub(super) fn whiteout(&self, name: &OsStr) -> io::Result<()> {
        if Path::new(name).file_name() != Some(name) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "invalid whiteout"));
        }
        match self.existing_entry(name)? {
            None => {
                Ok(mknodat(self.parent(), name, FileType::CharacterDevice, Mode::empty(), makedev(0, 0))?)
            }
            Some(ExistingEntryKind::Directory) => self.make_opaque(Some(name)),
            Some(ExistingEntryKind::Whiteout | ExistingEntryKind::Other) => Ok(()),
        }
    }

    /// Marks the current parent, or its subdirectory `name`, as opaque to hide its lower-layer contents.
    pub(super) fn make_opaque(&self, name: Option<&OsStr>) -> io::Result<()> {
        let dir = self.open_dir(&self.parent.0.join(name.unwrap_or_default()))?;
        Ok(fsetxattr(dir, opaque_attribute(), b"y", XattrFlags::empty())?)
    }

    pub(super) fn record_dir(&mut self, dir: &Path, mtime: Option<u64>) -> io::Result<()> {
        let size = dir.as_os_str().len() + size_of::<(PathBuf, Option<u64>)>();
        self.remaining_bytes = self.remaining_bytes.checked_sub(size).ok_or_else(|| {
            io::Error::other("the layer has too many directories for this machine's memory")
        })?;
        self.dir_mtimes.insert(dir.to_owned(), mtime);
        Ok(())
    }

    /// Applies the directories' mtimes and returns the directories that had no archive entry, children first.
    pub(super) fn finish(mut self) -> io::Result<Vec<PathBuf>> {
        let mut implicit_dirs = Vec::new();
        for (path, mtime) in std::mem::take(&mut self.dir_mtimes).into_iter().rev() {
            match mtime {
                Some(mtime) => {
                    self.open_dir_if_exists(&path)?.map_or(Ok(()), |dir| futimens(dir, &times(mtime)))?
                }
                None => implicit_dirs.push(path),
            }
        }
        Ok(implicit_dirs)
    }

    fn existing_entry(&self, name: &OsStr) -> Result<Option<ExistingEntryKind>, Errno> {
        let stat = match statat(self.parent(), name, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => return Ok(None),
            stat => stat?,
        };
        Ok(Some(match FileType::from_raw_mode(stat.st_mode) {
            FileType::Directory => ExistingEntryKind::Directory,
            FileType::CharacterDevice if stat.st_rdev == 0 => ExistingEntryKind::Whiteout,
            _ => ExistingEntryKind::Other,
        }))
    }

    fn resolve(&self, path: &Path, flags: OFlags) -> Result<OwnedFd, Errno> {
        let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
        let open = || {
            openat2(
                &self.root,
                path,
                flags,
                Mode::empty(),
                ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS,
            )
        };
        // Retry on `EAGAIN`, which `openat2` returns for a symlink with `..` if any rename or mount happens
        // concurrently on the host.
        (0..64)
            .map(|_| open())
            .find(|opened| !matches!(opened, Err(Errno::AGAIN)))
            .unwrap_or(Err(Errno::AGAIN))
    }
}

/// Normalizes a path relative to the layer root, which `..` cannot escape.
pub(super) fn clean(path: &Path) -> PathBuf {
    let mut out = PathBuf::new();
    for part in path.components() {
        match part {
            Component::Normal(part) => out.push(part),
            Component::ParentDir => _ = out.pop(),
            _ => {}
        }
    }
    out
}
