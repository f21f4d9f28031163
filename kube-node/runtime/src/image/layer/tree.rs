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
/// The mode of a directory until its archive entry or a lower layer gives it another.
const DEFAULT_DIR_MODE: Mode = Mode::from_raw_mode(0o755);
/// The number of attempts at resolving a path while the host renames or mounts something.
const MAX_RESOLVE_ATTEMPTS: usize = 64;

/// A layer's directory, in which entries are created relative to a current parent directory.
pub(super) struct LayerTree {
    root: OwnedFd,
    /// The current parent directory, kept open because archives group entries by directory.
    parent: OwnedFd,
    /// The path of `parent`, relative to the root.
    parent_path: PathBuf,
    /// Each directory's mtime, applied last because adding entries changes it.
    dir_mtimes: BTreeMap<PathBuf, DirMtime>,
    /// The remaining memory budget for directory paths, in bytes.
    remaining_bytes: usize,
}

/// The modification time that a directory ends up with.
#[derive(Clone, Copy)]
pub(super) enum DirMtime {
    /// The directory is implicit: it has no archive entry, and inherits its metadata from the lower layers.
    Inherited,
    /// A time in seconds since the Unix epoch.
    Fixed(u64),
}

impl DirMtime {
    const UNIX_EPOCH: Self = Self::Fixed(0);
}

/// The type of an existing directory entry.
#[derive(PartialEq)]
enum ExistingEntryKind {
    Directory,
    Whiteout,
    Other,
}

impl LayerTree {
    /// Opens an existing directory. The paths of the directories that are added may take `dir_path_bytes` of memory.
    pub(super) fn open(target: &Path, dir_path_bytes: usize) -> io::Result<Self> {
        let root = open(target, DIR_PATH_FLAGS, Mode::empty())?;
        let parent = root.try_clone()?;
        Ok(Self {
            root,
            parent,
            parent_path: PathBuf::new(),
            // The root is implicit too, unless the archive has an entry for it.
            dir_mtimes: BTreeMap::from([(PathBuf::new(), DirMtime::Inherited)]),
            remaining_bytes: dir_path_bytes,
        })
    }

    /// Returns the current parent directory.
    pub(super) fn parent(&self) -> &OwnedFd {
        &self.parent
    }

    pub(super) fn open_dir(&self, path: &Path) -> Result<OwnedFd, Errno> {
        self.resolve(path, DIR_READ_FLAGS)
    }

    /// Opens a directory, or returns `None` if a later entry replaced it.
    pub(super) fn open_dir_if_exists(&self, path: &Path) -> Result<Option<OwnedFd>, Errno> {
        match self.open_dir(path) {
            Ok(dir) => Ok(Some(dir)),
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Makes `dir` the parent directory in which the next tar entries are created, creating any missing components.
    pub(super) fn enter(&mut self, dir: &Path) -> io::Result<()> {
        if self.parent_path.as_os_str() == dir.as_os_str() {
            return Ok(());
        }

        match self.resolve(dir, DIR_PATH_FLAGS) {
            Ok(fd) => self.set_parent(dir.to_owned(), fd),
            Err(Errno::NOENT | Errno::NOTDIR) => {
                let root = self.root.try_clone()?;
                self.set_parent(PathBuf::new(), root);
                for name in dir {
                    self.descend(name)?;
                }
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Enters a subdirectory of the current parent directory, creating it if necessary.
    fn descend(&mut self, name: &OsStr) -> io::Result<()> {
        let path = self.parent_path.join(name);
        match self.existing_entry(name)? {
            None => {
                self.create_parent_dir(name)?;
                self.record_dir(&path, DirMtime::Inherited)?;
            }
            // A directory that replaces a whiteout inherits nothing from lower layers, so it gets an mtime.
            Some(ExistingEntryKind::Whiteout) => {
                self.create_parent_dir(name)?;
                self.record_dir(&path, DirMtime::UNIX_EPOCH)?;
            }
            Some(ExistingEntryKind::Directory | ExistingEntryKind::Other) => {}
        }

        let fd = self.resolve(&path, DIR_PATH_FLAGS)?;
        self.set_parent(path, fd);
        Ok(())
    }

    fn set_parent(&mut self, path: PathBuf, fd: OwnedFd) {
        self.parent_path = path;
        self.parent = fd;
    }

    /// Creates a directory that has no archive entry.
    fn create_parent_dir(&self, name: &OsStr) -> io::Result<()> {
        self.create_dir(name)?;
        // Set the mode explicitly, because `mkdir` applies the umask.
        chmodat(&self.parent, name, DEFAULT_DIR_MODE, AtFlags::empty())?;
        Ok(())
    }

    /// Creates a directory in the current parent directory unless it exists. A directory that replaces a
    /// non-directory is made opaque, so that the lower layers stay hidden.
    pub(super) fn create_dir(&self, name: &OsStr) -> io::Result<()> {
        match mkdirat(&self.parent, name, DEFAULT_DIR_MODE) {
            Ok(()) => return Ok(()),
            Err(Errno::EXIST) => {}
            Err(error) => return Err(error.into()),
        }
        if self.existing_entry(name)? == Some(ExistingEntryKind::Directory) {
            return Ok(());
        }

        unlinkat(&self.parent, name, AtFlags::empty())?;
        mkdirat(&self.parent, name, DEFAULT_DIR_MODE)?;
        self.make_opaque(Some(name))
    }

    /// Creates a file, link or device node in the current parent directory, replacing any existing entry with
    /// that name.
    pub(super) fn replace<T>(
        &self,
        name: &OsStr,
        create: impl Fn(&OwnedFd) -> Result<T, Errno>,
    ) -> io::Result<T> {
        match create(&self.parent) {
            Ok(created) => Ok(created),
            Err(Errno::EXIST) => {
                self.remove(name)?;
                Ok(create(&self.parent)?)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Removes an entry of the current parent directory, with its contents.
    fn remove(&self, name: &OsStr) -> io::Result<()> {
        match unlinkat(&self.parent, name, AtFlags::empty()) {
            Ok(()) => Ok(()),
            Err(Errno::ISDIR) => {
                // The parent is named by its descriptor, because a symlink in its path could lead out of the layer.
                let parent = PathBuf::from(format!("/proc/self/fd/{}", self.parent.as_raw_fd()));
                std::fs::remove_dir_all(parent.join(name))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Creates an overlayfs whiteout in the current parent directory, which hides `name` in the lower layers.
    pub(super) fn whiteout(&self, name: &OsStr) -> io::Result<()> {
        // This refuses `.`, `..` and the empty name.
        if Path::new(name).file_name() != Some(name) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "invalid whiteout"));
        }

        // An entry of this layer stays. A file hides the lower layers by itself, but a directory must be opaque.
        match self.existing_entry(name)? {
            None => mknodat(&self.parent, name, FileType::CharacterDevice, Mode::empty(), makedev(0, 0))?,
            Some(ExistingEntryKind::Directory) => self.make_opaque(Some(name))?,
            Some(ExistingEntryKind::Whiteout | ExistingEntryKind::Other) => {}
        }
        Ok(())
    }

    /// Marks the current parent, or its subdirectory `name`, as opaque to hide its lower-layer contents.
    pub(super) fn make_opaque(&self, name: Option<&OsStr>) -> io::Result<()> {
        let dir = self.open_dir(&self.parent_path.join(name.unwrap_or_default()))?;
        Ok(fsetxattr(dir, opaque_attribute(), b"y", XattrFlags::empty())?)
    }

    /// Remembers a directory for [`finish`](Self::finish).
    pub(super) fn record_dir(&mut self, dir: &Path, mtime: DirMtime) -> io::Result<()> {
        let size = dir.as_os_str().len() + size_of::<(PathBuf, DirMtime)>();
        if size > self.remaining_bytes {
            return Err(io::Error::other("the layer has too many directories for this machine's memory"));
        }

        self.remaining_bytes -= size;
        self.dir_mtimes.insert(dir.to_owned(), mtime);
        Ok(())
    }

    /// Applies the directories' mtimes and returns the directories that had no archive entry, children first.
    pub(super) fn finish(mut self) -> io::Result<Vec<PathBuf>> {
        let mut implicit_dirs = Vec::new();
        for (path, mtime) in std::mem::take(&mut self.dir_mtimes).into_iter().rev() {
            match mtime {
                DirMtime::Inherited => implicit_dirs.push(path),
                DirMtime::Fixed(seconds) => {
                    if let Some(dir) = self.open_dir_if_exists(&path)? {
                        futimens(dir, &times(seconds))?;
                    }
                }
            }
        }
        Ok(implicit_dirs)
    }

    fn existing_entry(&self, name: &OsStr) -> Result<Option<ExistingEntryKind>, Errno> {
        let stat = match statat(&self.parent, name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(stat) => stat,
            Err(Errno::NOENT) => return Ok(None),
            Err(error) => return Err(error),
        };
        let kind = match FileType::from_raw_mode(stat.st_mode) {
            FileType::Directory => ExistingEntryKind::Directory,
            FileType::CharacterDevice if stat.st_rdev == 0 => ExistingEntryKind::Whiteout,
            _ => ExistingEntryKind::Other,
        };
        Ok(Some(kind))
    }

    /// Opens `path` with the layer's directory as the root.
    fn resolve(&self, path: &Path, flags: OFlags) -> Result<OwnedFd, Errno> {
        let path = if path.is_empty() { Path::new(".") } else { path };
        let confinement = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;

        // Retry on `EAGAIN`, which `openat2` returns for a symlink with `..` if any rename or mount happens
        // concurrently on the host.
        for _ in 0..MAX_RESOLVE_ATTEMPTS {
            match openat2(&self.root, path, flags, Mode::empty(), confinement) {
                Err(Errno::AGAIN) => {}
                result => return result,
            }
        }
        Err(Errno::AGAIN)
    }
}

/// Normalizes a path from an image to one relative to the image's root, which `..` cannot escape.
pub(crate) fn clean(path: &Path) -> PathBuf {
    let mut cleaned = PathBuf::new();
    for part in path.components() {
        match part {
            Component::Normal(name) => cleaned.push(name),
            Component::ParentDir => {
                cleaned.pop();
            }
            _ => {}
        }
    }
    cleaned
}
