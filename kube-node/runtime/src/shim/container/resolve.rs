//! Resolves paths safely inside an untrusted root filesystem.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{CWD, FileType, Mode, OFlags, fstat, mkdirat, openat, readlinkat};
use rustix::io::Errno;

/// The maximum number of symlinks in one path before it counts as a loop. Matches the kernel's limit.
const MAX_SYMLINKS: u32 = 40;

/// The action to take when a path component does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MissingPathAction {
    Fail,
    /// Creates missing parent directories, and a final component of this type.
    Create(PathKind),
}

/// The type of a path's final component.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PathKind {
    Directory,
    File,
}

/// The root directory of a filesystem in which other processes may create symlinks and move directories
/// during path resolution.
///
/// A path is resolved one component at a time, each opened relative to its parent without following symlinks.
/// A symlink's target is spliced into the path, restarting at the root if it is absolute, and `..` returns to
/// the previously visited directory. No path can escape the root, even one that is created along the way,
/// which `openat2` alone cannot do.
#[derive(Debug)]
pub(super) struct RootDir(OwnedFd);

/// The result of resolving a path.
#[derive(Debug)]
pub(super) struct ResolvedPath {
    pub(super) fd: OwnedFd,
    /// Whether resolution followed a symlink.
    pub(super) followed_symlink: bool,
}

impl RootDir {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self(openat(CWD, path, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?))
    }

    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }

    /// Opens `path`, or returns `None` if it does not exist.
    pub(super) fn find(&self, path: &Path) -> io::Result<Option<OwnedFd>> {
        match self.walk(path, MissingPathAction::Fail) {
            Ok(found) => Ok(Some(found.fd)),
            Err(Errno::NOENT | Errno::NOTDIR) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Opens `path`, creating it and its parent directories if they are missing.
    pub(super) fn create(&self, path: &Path, kind: PathKind) -> io::Result<ResolvedPath> {
        Ok(self.walk(path, MissingPathAction::Create(kind))?)
    }

    /// Opens or creates the parent directory of `path`, and returns it with the file name.
    pub(super) fn create_parent<'a>(&self, path: &'a Path) -> io::Result<(OwnedFd, &'a OsStr)> {
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return Err(io::ErrorKind::InvalidInput.into());
        };
        Ok((self.create(parent, PathKind::Directory)?.fd, name))
    }

    fn walk(&self, path: &Path, missing: MissingPathAction) -> rustix::io::Result<ResolvedPath> {
        let mut rest = reversed_components(path);
        let mut ancestors: Vec<OwnedFd> = Vec::new();
        let mut links = 0;
        while let Some(name) = rest.pop() {
            if name == ".." {
                ancestors.pop();
                continue;
            }
            let current = ancestors.last().map_or(self.fd(), OwnedFd::as_fd);
            let next = open_or_create(current, &name, missing, rest.is_empty())?;
            if FileType::from_raw_mode(fstat(&next)?.st_mode) != FileType::Symlink {
                ancestors.push(next);
                continue;
            }
            links += 1;
            if links > MAX_SYMLINKS {
                return Err(Errno::LOOP);
            }
            let target = PathBuf::from(OsString::from_vec(readlinkat(&next, "", Vec::new())?.into_bytes()));
            if target.is_absolute() {
                ancestors.clear();
            }
            rest.extend(reversed_components(&target));
        }

        let fd = match ancestors.pop() {
            Some(fd) => fd,
            // The path leads to the root itself.
            None => rustix::io::fcntl_dupfd_cloexec(&self.0, 0)?,
        };
        Ok(ResolvedPath { fd, followed_symlink: links > 0 })
    }
}

/// Returns a path's components in reverse order, so that they can be used as a stack.
fn reversed_components(path: &Path) -> Vec<OsString> {
    let mut names = Vec::new();
    for component in path.components().rev() {
        match component {
            Component::Normal(name) => names.push(name.to_owned()),
            Component::ParentDir => names.push("..".into()),
            Component::RootDir | Component::CurDir | Component::Prefix(_) => {}
        }
    }
    names
}

fn open_or_create(
    dir: BorrowedFd<'_>,
    name: &OsStr,
    missing: MissingPathAction,
    last: bool,
) -> rustix::io::Result<OwnedFd> {
    let open = || openat(dir, name, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty());
    let kind = match (open(), missing) {
        (Err(Errno::NOENT), MissingPathAction::Create(kind)) => kind,
        (result, _) => return result,
    };
    let created = if last && kind == PathKind::File {
        let flags = OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC | OFlags::WRONLY;
        openat(dir, name, flags, Mode::from_raw_mode(0o644)).map(drop)
    } else {
        mkdirat(dir, name, Mode::from_raw_mode(0o755))
    };
    // Another process may have created the entry concurrently; if so, open that one.
    match created {
        Ok(()) | Err(Errno::EXIST) => open(),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    /// Creates a root next to an `outside` directory, with symlinks that try to escape to it.
    fn root() -> (tempfile::TempDir, RootDir) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("root");
        fs::create_dir_all(path.join("etc")).unwrap();
        fs::create_dir(dir.path().join("outside")).unwrap();
        fs::write(path.join("etc/file"), "").unwrap();
        symlink(dir.path().join("outside"), path.join("absolute")).unwrap();
        symlink("../../../../outside", path.join("etc/relative")).unwrap();
        symlink("/etc", path.join("inside")).unwrap();
        symlink("/new/folder", path.join("dangling")).unwrap();
        symlink("loop", path.join("loop")).unwrap();
        let root = RootDir::open(&path).unwrap();
        (dir, root)
    }

    /// Creates `path` and returns where it resolved to, relative to the root's parent directory.
    fn resolved_path(path: &str, kind: PathKind) -> String {
        let (dir, root) = root();
        let found = root.create(Path::new(path), kind).unwrap();
        let name =
            fs::read_link(format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&found.fd))).unwrap();
        assert_eq!(fs::read_dir(dir.path().join("outside")).unwrap().count(), 0, "{path} led out");
        name.strip_prefix(dir.path().canonicalize().unwrap()).unwrap().display().to_string()
    }

    #[test]
    fn path_resolution_never_escapes_root() {
        assert_eq!(resolved_path("/etc/file", PathKind::File), "root/etc/file");
        assert_eq!(resolved_path("/../../etc/../../outside", PathKind::Directory), "root/outside");
        assert_eq!(resolved_path("inside/file", PathKind::File), "root/etc/file");
        assert_eq!(resolved_path("/etc/relative/x", PathKind::File), "root/outside/x");
        assert_eq!(resolved_path("/dangling/x/y", PathKind::File), "root/new/folder/x/y");
        assert_eq!(resolved_path("/dangling", PathKind::Directory), "root/new/folder");
        assert_eq!(resolved_path("/", PathKind::Directory), "root");
        let absolute = resolved_path("/absolute/x", PathKind::Directory);
        assert!(absolute.starts_with("root/tmp/") && absolute.ends_with("outside/x"), "{absolute}");
    }

    #[test]
    fn missing_path_is_none_and_symlink_loop_fails() {
        let (_dir, root) = root();
        assert!(root.find(Path::new("/no/such")).unwrap().is_none());
        assert!(root.find(Path::new("/etc/file/below")).unwrap().is_none());
        assert!(root.find(Path::new("/inside/file")).unwrap().is_some());
        assert!(root.find(Path::new("/loop/x")).is_err());
        assert!(root.create(Path::new("/inside"), PathKind::Directory).unwrap().followed_symlink);
        assert!(!root.create(Path::new("/etc"), PathKind::Directory).unwrap().followed_symlink);
    }
}
