//! Looks up a directory in the lower layers of an overlay to inherit its metadata.

use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use rustix::fs::{Gid, Timespec, Timestamps, Uid};
use rustix::fs::{Mode, OFlags, fchmod, fchown, fgetxattr, fstat, futimens, open, openat};
use rustix::io::Errno;

use super::owners::Ownership;
use super::xattrs;

/// Gives the directory `dir` the mode, owner, xattrs and timestamps of the directory at the same `path` in
/// the lower layers, if there is one. `top` is the layer that contains `dir`, and `lower_dirs` lists the
/// other layers, lowest first.
pub(super) fn inherit(dir: &OwnedFd, path: &Path, top: &Path, lower_dirs: &[PathBuf]) -> io::Result<()> {
    let Some(covered) = find_lower_dir(path, top, lower_dirs)? else { return Ok(()) };
    let stat = fstat(&covered)?;
    fchown(dir, Some(Uid::from_raw(stat.st_uid)), Some(Gid::from_raw(stat.st_gid)))?;
    fchmod(dir, Mode::from_raw_mode(stat.st_mode & 0o7777))?;
    xattrs::copy(&covered, dir)?;
    if let Some(ownership) = Ownership::read(&covered) {
        ownership.remember(dir);
    }

    let times = Timestamps {
        last_access: Timespec { tv_sec: stat.st_atime, tv_nsec: stat.st_atime_nsec as _ },
        last_modification: Timespec { tv_sec: stat.st_mtime, tv_nsec: stat.st_mtime_nsec as _ },
    };
    Ok(futimens(dir, &times)?)
}

/// Opens the lower-layer directory that is visible at `path` beneath the layer `top`.
fn find_lower_dir(path: &Path, top: &Path, lower_dirs: &[PathBuf]) -> io::Result<Option<OwnedFd>> {
    if lookup(top, path)?.hides_lower {
        return Ok(None);
    }

    // As in overlayfs, the topmost layer that has the path or hides it decides.
    for layer in lower_dirs.iter().rev() {
        let found = lookup(layer, path)?;
        if found.dir.is_some() || found.hides_lower {
            return Ok(found.dir);
        }
    }
    Ok(None)
}

/// The result of looking up a path in one layer.
struct LayerPathLookup {
    dir: Option<OwnedFd>,
    /// Whether this layer hides the lower layers at the path.
    hides_lower: bool,
}

fn lookup(layer: &Path, path: &Path) -> io::Result<LayerPathLookup> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    // The layer itself may be a link to a shared one.
    let mut dir = open(layer, flags - OFlags::NOFOLLOW, Mode::empty())?;
    let mut hides_lower = false;
    for part in path {
        hides_lower |= is_opaque(&dir);
        dir = match openat(&dir, part, flags, Mode::empty()) {
            Ok(next) => next,
            Err(Errno::NOENT) => return Ok(LayerPathLookup { dir: None, hides_lower }),
            // The path component is a whiteout, a file or a symlink, which hides the layers below.
            Err(Errno::NOTDIR | Errno::LOOP) => return Ok(LayerPathLookup { dir: None, hides_lower: true }),
            Err(error) => return Err(error.into()),
        };
    }
    Ok(LayerPathLookup { dir: Some(dir), hides_lower })
}

fn is_opaque(dir: &OwnedFd) -> bool {
    let mut value = [0; 1];
    fgetxattr(dir, super::opaque_attribute(), &mut value).is_ok_and(|length| length == 1 && value == *b"y")
}
