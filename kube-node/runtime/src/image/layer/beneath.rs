//! What the layers beneath show at a path.

use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use rustix::fs::{Gid, Timespec, Timestamps, Uid};
use rustix::fs::{Mode, OFlags, fchmod, fchown, fgetxattr, fstat, futimens, open, openat};
use rustix::io::Errno;

use super::attributes;

/// Gives `folder`, which is at `path` of the layer `top`, what the folder that it covers has: mode, owner, attributes and times. Without such a
/// folder it stays as it is. `beneath` has the other layers, the lowest first.
pub(super) fn inherit(folder: &OwnedFd, path: &Path, top: &Path, beneath: &[PathBuf]) -> io::Result<()> {
    let Some(covered) = covered(path, top, beneath)? else { return Ok(()) };
    let seen = fstat(&covered)?;
    fchown(folder, Some(Uid::from_raw(seen.st_uid)), Some(Gid::from_raw(seen.st_gid)))?;
    fchmod(folder, Mode::from_raw_mode(seen.st_mode & 0o7777))?;
    attributes::copy(&covered, folder)?;
    let time = |seconds, nanoseconds| Timespec { tv_sec: seconds, tv_nsec: nanoseconds };
    let times = Timestamps {
        last_access: time(seen.st_atime, seen.st_atime_nsec as _),
        last_modification: time(seen.st_mtime, seen.st_mtime_nsec as _),
    };
    Ok(futimens(folder, &times)?)
}

/// The folder that a container without the layer `top` has at `path`.
fn covered(path: &Path, top: &Path, beneath: &[PathBuf]) -> io::Result<Option<OwnedFd>> {
    if follow(top, path)?.hides {
        return Ok(None);
    }
    for layer in beneath.iter().rev() {
        let found = follow(layer, path)?;
        if found.folder.is_some() || found.hides {
            return Ok(found.folder);
        }
    }
    Ok(None)
}

/// What one layer has to say about a path.
struct Found {
    folder: Option<OwnedFd>,
    /// Whether it covers what the layers beneath it have there.
    hides: bool,
}

fn follow(layer: &Path, path: &Path) -> io::Result<Found> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let (mut folder, mut hides) = (open(layer, flags, Mode::empty())?, false);
    for part in path {
        hides |= is_opaque(&folder);
        folder = match openat(&folder, part, flags, Mode::empty()) {
            Ok(next) => next,
            Err(Errno::NOENT) => return Ok(Found { folder: None, hides }),
            // A whiteout, a file, a link.
            Err(Errno::NOTDIR | Errno::LOOP) => return Ok(Found { folder: None, hides: true }),
            Err(error) => return Err(error.into()),
        };
    }
    Ok(Found { folder: Some(folder), hides })
}

fn is_opaque(folder: &OwnedFd) -> bool {
    let mut value = [0; 1];
    fgetxattr(folder, super::OPAQUE_ATTRIBUTE, &mut value).is_ok_and(|length| length == 1 && value == *b"y")
}
