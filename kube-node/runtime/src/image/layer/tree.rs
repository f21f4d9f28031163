//! The folders of a layer while it is written. A later entry replaces an earlier one of the same name, and a whiteout is about the layers
//! beneath only.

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

use super::{OPAQUE_ATTRIBUTE, fields::times};

/// The most bytes of memory for names of folders.
const MAX_FOLDERS: usize = 128 << 20;
const PLACE: OFlags = OFlags::PATH.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);
const FOLDER: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

/// What has a name.
#[derive(PartialEq)]
enum Occupant {
    Folder,
    Whiteout,
    Other,
}

pub(super) struct Tree {
    root: OwnedFd,
    /// The current parent and its path: archives list folder by folder.
    parent: (PathBuf, OwnedFd),
    /// The folders with their modification times, which are set last because filling a folder changes them. Those without one were made only
    /// because something is in them.
    folders: BTreeMap<PathBuf, Option<u64>>,
    /// Bytes of memory that are left for the names of more.
    room: usize,
}

impl Tree {
    pub(super) fn open(target: &Path) -> io::Result<Self> {
        let root = open(target, PLACE, Mode::empty())?;
        let parent = (PathBuf::new(), root.try_clone()?);
        Ok(Self { root, parent, folders: [(PathBuf::new(), None)].into(), room: MAX_FOLDERS })
    }

    pub(super) fn parent(&self) -> &OwnedFd {
        &self.parent.1
    }

    pub(super) fn folder(&self, path: &Path) -> Result<OwnedFd, Errno> {
        self.resolve(path, FOLDER)
    }

    /// `None` when a later entry has replaced it.
    pub(super) fn folder_if_any(&self, path: &Path) -> Result<Option<OwnedFd>, Errno> {
        match self.folder(path) {
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Makes `folder`, and what is missing of it, the current parent.
    pub(super) fn enter(&mut self, folder: &Path) -> io::Result<()> {
        if self.parent.0.as_os_str() == folder.as_os_str() {
            return Ok(());
        }
        match self.resolve(folder, PLACE) {
            Ok(fd) => self.parent = (folder.to_owned(), fd),
            Err(Errno::NOENT | Errno::NOTDIR) => {
                self.parent = (PathBuf::new(), self.root.try_clone()?);
                folder.iter().try_for_each(|name| self.descend(name))?;
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    fn descend(&mut self, name: &OsStr) -> io::Result<()> {
        let path = self.parent.0.join(name);
        if let found @ (None | Some(Occupant::Whiteout)) = self.occupant(name)? {
            self.make_folder(name)?;
            // Whatever the umask.
            chmodat(self.parent(), name, Mode::from_raw_mode(0o755), AtFlags::empty())?;
            // After its whiteout it has nothing to take over from beneath.
            self.remember(&path, found.map(|_| 0))?;
        }
        let fd = self.resolve(&path, PLACE)?;
        self.parent = (path, fd);
        Ok(())
    }

    /// Makes a folder in the current parent, unless it is there. What it replaces has hidden the layers beneath, and so does it.
    pub(super) fn make_folder(&self, name: &OsStr) -> io::Result<()> {
        let make = || mkdirat(self.parent(), name, Mode::from_raw_mode(0o755));
        match make() {
            Err(Errno::EXIST) if self.occupant(name)? == Some(Occupant::Folder) => Ok(()),
            Err(Errno::EXIST) => {
                unlinkat(self.parent(), name, AtFlags::empty()).and_then(|()| make())?;
                self.make_opaque(Some(name))
            }
            made => Ok(made?),
        }
    }

    /// Makes something else than a folder in the current parent, in the place of what has its name.
    pub(super) fn replace<T>(
        &self,
        name: &OsStr,
        make: impl Fn(&OwnedFd) -> Result<T, Errno>,
    ) -> io::Result<T> {
        match make(self.parent()) {
            Err(Errno::EXIST) => {}
            made => return Ok(made?),
        }
        match unlinkat(self.parent(), name, AtFlags::empty()) {
            Err(Errno::ISDIR) => std::fs::remove_dir_all(
                Path::new("/proc/self/fd").join(self.parent().as_raw_fd().to_string()).join(name),
            )?,
            removed => removed?,
        }
        Ok(make(self.parent())?)
    }

    /// Hides what the layers beneath have under this name in the current parent.
    pub(super) fn whiteout(&self, name: &OsStr) -> io::Result<()> {
        if Path::new(name).file_name() != Some(name) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "invalid whiteout"));
        }
        match self.occupant(name)? {
            None => {
                Ok(mknodat(self.parent(), name, FileType::CharacterDevice, Mode::empty(), makedev(0, 0))?)
            }
            Some(Occupant::Folder) => self.make_opaque(Some(name)),
            Some(Occupant::Whiteout | Occupant::Other) => Ok(()),
        }
    }

    /// Hides what the layers beneath have in the current parent, or in one of its folders.
    pub(super) fn make_opaque(&self, name: Option<&OsStr>) -> io::Result<()> {
        let folder = self.folder(&self.parent.0.join(name.unwrap_or_default()))?;
        Ok(fsetxattr(folder, OPAQUE_ATTRIBUTE, b"y", XattrFlags::empty())?)
    }

    pub(super) fn remember(&mut self, folder: &Path, mtime: Option<u64>) -> io::Result<()> {
        let size = folder.as_os_str().len() + size_of::<(PathBuf, Option<u64>)>();
        self.room = self
            .room
            .checked_sub(size)
            .ok_or_else(|| io::Error::other("the layer has too many directories"))?;
        self.folders.insert(folder.to_owned(), mtime);
        Ok(())
    }

    /// Gives the folders their times, and returns those that have none, inner ones first.
    pub(super) fn finish(mut self) -> io::Result<Vec<PathBuf>> {
        let mut implied = Vec::new();
        for (path, mtime) in std::mem::take(&mut self.folders).into_iter().rev() {
            match mtime {
                Some(mtime) => {
                    self.folder_if_any(&path)?.map_or(Ok(()), |folder| futimens(folder, &times(mtime)))?
                }
                None => implied.push(path),
            }
        }
        Ok(implied)
    }

    fn occupant(&self, name: &OsStr) -> Result<Option<Occupant>, Errno> {
        let seen = match statat(self.parent(), name, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => return Ok(None),
            seen => seen?,
        };
        Ok(Some(match FileType::from_raw_mode(seen.st_mode) {
            FileType::Directory => Occupant::Folder,
            FileType::CharacterDevice if seen.st_rdev == 0 => Occupant::Whiteout,
            _ => Occupant::Other,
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
        // The kernel gives up on a link with `..` when anything on the machine is renamed or mounted meanwhile.
        (0..64)
            .map(|_| open())
            .find(|opened| !matches!(opened, Err(Errno::AGAIN)))
            .unwrap_or(Err(Errno::AGAIN))
    }
}

/// A path relative to the layer's root, which `..` does not leave.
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
