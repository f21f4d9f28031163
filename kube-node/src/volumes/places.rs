//! Mount points in volumes that containers cannot write to.

use std::{
    io::{self, ErrorKind},
    path::Path,
};

use kube_node_host::folder::{Access, Folder};

use super::manager::{HostVolume, Writer};
use crate::seam::Mount;

/// Files that runtimes mount by themselves.
const RUNTIMES: [&str; 2] = ["/etc/hostname", "/etc/resolv.conf"];

/// Makes the mount points that a container needs inside volumes that only the kubelet writes: a runtime makes all others by itself. What cannot be made
/// is the runtime's to tell.
pub(super) fn make_all<'a>(volumes: impl Iterator<Item = &'a HostVolume> + Clone, mounts: &[Mount]) {
    let own = mounts
        .iter()
        .map(|mount| (mount.container_path.as_path(), mount.image.is_some() || mount.host_path.is_dir()));
    let inner: Vec<(&Path, bool)> = own.chain(RUNTIMES.map(|path| (Path::new(path), false))).collect();
    let is_agents = |mount: &&Mount| {
        volumes.clone().any(|volume| volume.writer == Writer::Agent && volume.path == mount.host_path)
    };
    for outer in mounts.iter().filter(is_agents) {
        let below = inner.iter().filter(|(path, _)| is_directly_in(path, &outer.container_path, mounts));
        for (path, is_folder) in below {
            let relative = path.strip_prefix(&outer.container_path).unwrap_or(path);
            let made = Folder::open(&outer.host_path).and_then(|volume| make(&volume, relative, *is_folder));
            if let Err(error) = made {
                tracing::debug!(place = %path.display(), %error, "failed to create a mount point in a volume");
            }
        }
    }
}

/// Whether a path is in a mount and in no other one inside of that.
fn is_directly_in(path: &Path, outer: &Path, mounts: &[Mount]) -> bool {
    let around = mounts.iter().map(|mount| mount.container_path.as_path());
    let innermost =
        around.filter(|m| path != *m && path.starts_with(m)).max_by_key(|m| m.components().count());
    innermost == Some(outer)
}

fn make(volume: &Folder, path: &Path, is_folder: bool) -> io::Result<()> {
    let access = |mode| Access { mode, owner: None, group: None };
    let unless_there = |made: io::Result<()>| match made {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        made => made,
    };
    let above: Vec<&Path> = path.ancestors().skip(1).filter(|path| !path.as_os_str().is_empty()).collect();
    for folder in above.into_iter().rev() {
        unless_there(volume.make(folder, access(0o755)).map(drop))?;
    }
    unless_there(match is_folder {
        true => volume.make(path, access(0o755)).map(drop),
        false => volume.create(path, b"", access(0o644)),
    })
}
