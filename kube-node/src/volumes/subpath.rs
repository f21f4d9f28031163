//! A part of a volume, by the path that a container's mount names.
//!
//! The volume may be a container's to write, with links in it that lead anywhere. As upstream, a link counts as long as it stays in the
//! volume; the kernel sees to that while it follows it. What was found is then mounted at a place of the kubelet's own, since a runtime takes
//! a path, and between two looks at a path in the volume it may have become another.

use std::{
    io,
    os::fd::{AsFd, OwnedFd},
    path::{Component, Path, PathBuf},
};

use kube_node_host::folder::{Access, Folder, is, itself};
use kube_node_host::sys::{self, Cross, O_PATH, Propagation};
use rustix::{
    fs::{FileType, Mode, OFlags, fstat, mkdirat, openat},
    io::Errno,
};

use super::dirs;
use crate::seam::MountPropagation;

/// How often a look is repeated while somebody renames folders that it goes through.
const LOOKS: usize = 1000;

/// What `sub` is below a volume; `None` when there is nothing.
pub(super) fn find(volume: &Folder, sub: &Path) -> io::Result<Option<OwnedFd>> {
    let flags = O_PATH | OFlags::CLOEXEC;
    let look = || sys::open_beneath(volume.as_fd(), sub, flags, Mode::empty(), Cross::LinksAndMounts);
    let mut looks = std::iter::repeat_with(look).take(LOOKS);
    match looks.find(|found| !matches!(found, Err(Errno::AGAIN))) {
        Some(Err(Errno::NOENT)) => Ok(None),
        Some(found) => Ok(Some(found?)),
        None => Err(Errno::AGAIN.into()),
    }
}

/// Makes the folders that `sub` lacks below a volume, with the volume's own mode and owner.
pub(super) fn make(volume: &Folder, sub: &Path) -> io::Result<OwnedFd> {
    let like = fstat(volume)?;
    let access =
        Access { mode: sys::mode(like.st_mode) & 0o7777, owner: Some(like.st_uid), group: Some(like.st_gid) };
    let (mut here, mut path) = (volume.as_fd().try_clone_to_owned()?, PathBuf::new());
    for name in sub.components().filter(|part| matches!(part, Component::Normal(_))) {
        path.push(name);
        here = match find(volume, &path)? {
            Some(found) => found,
            None => make_one(volume, &path, &here, access)?,
        };
    }
    Ok(here)
}

fn make_one(volume: &Folder, path: &Path, parent: &OwnedFd, access: Access) -> io::Result<OwnedFd> {
    let name = path.file_name().unwrap_or_default();
    match mkdirat(parent, name, Mode::from_raw_mode(0o700)) {
        // Another container has made it in the meantime; or it is a link that leads to nothing.
        Err(Errno::EXIST) => return find(volume, path)?.ok_or_else(|| Errno::EXIST.into()),
        made => made?,
    }
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let made = openat(parent, name, flags, Mode::empty())?;
    access.give(&made)?;
    Ok(made)
}

/// Mounts what was found at `place`, and says where the runtime finds it. Without root nothing can be mounted, and no container runs: then it is
/// where it was found.
pub(super) fn expose(found: &OwnedFd, place: &Path, propagation: MountPropagation) -> io::Result<PathBuf> {
    if !rustix::process::geteuid().is_root() {
        return std::fs::read_link(itself(found));
    }
    make_place(place, is(&fstat(found)?, FileType::Directory))?;
    sys::bind(found.as_fd(), place)?;
    let change = match propagation {
        MountPropagation::Private => Propagation::Private,
        MountPropagation::HostToContainer => Propagation::Downstream,
        MountPropagation::Bidirectional => return Ok(place.to_owned()),
    };
    sys::propagate(place, change)?;
    Ok(place.to_owned())
}

/// A mount point of the right type. One from an earlier start of the container goes, and takes nothing from containers that use it.
fn make_place(place: &Path, is_folder: bool) -> io::Result<()> {
    let absent = |result: io::Result<()>| match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    };
    sys::detach(place)?;
    match place.is_dir() {
        true => absent(std::fs::remove_dir(place))?,
        false => absent(std::fs::remove_file(place))?,
    }
    match is_folder {
        true => dirs::make(place),
        false => {
            place.parent().map_or(Ok(()), dirs::make)?;
            std::fs::File::create_new(place).map(drop)
        }
    }
}
