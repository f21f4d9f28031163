//! Creates mount points inside volumes that are read-only for containers.

use std::{
    io::{self, ErrorKind},
    path::Path,
};

use kube_node_host::safe_dir::{FileModeAndOwner, SafeDir};

use super::manager::{MountedVolumes, VolumeWriteAccess};
use crate::seam::Mount;

/// Files that container runtimes mount on their own.
const RUNTIME_MOUNTS: [&str; 2] = ["/etc/hostname", "/etc/resolv.conf"];

const DIR_ACCESS: FileModeAndOwner = FileModeAndOwner { mode: 0o755, owner: None, group: None };
const FILE_ACCESS: FileModeAndOwner = FileModeAndOwner { mode: 0o644, owner: None, group: None };

/// A path in a container on which something will be mounted.
struct MountPoint<'a> {
    path: &'a Path,
    is_dir: bool,
}

/// Creates the mount points that a container needs inside volumes that only the kubelet writes. The runtime
/// creates all others, and reports the error if one is missing.
pub(super) fn create_all(mounted: &MountedVolumes, mounts: &[Mount]) {
    let requested = mounts.iter().map(|mount| MountPoint {
        path: &mount.container_path,
        is_dir: mount.image.is_some() || mount.host_path.is_dir(),
    });
    let implicit = RUNTIME_MOUNTS.map(|path| MountPoint { path: Path::new(path), is_dir: false });
    let points: Vec<_> = requested.chain(implicit).collect();

    for outer in mounts.iter().filter(|mount| is_written_by_kubelet(mount, mounted)) {
        for point in points.iter().filter(|point| is_directly_in(point.path, &outer.container_path, mounts)) {
            if let Err(error) = point.create_in(outer) {
                tracing::debug!(place = %point.path.display(), %error, "failed to create a mount point in a volume");
            }
        }
    }
}

fn is_written_by_kubelet(mount: &Mount, mounted: &MountedVolumes) -> bool {
    let mut volumes = mounted.volumes.values();
    volumes.any(|volume| volume.writer == VolumeWriteAccess::Kubelet && volume.path == mount.host_path)
}

/// Returns whether `outer` is the innermost mount that contains `path`.
fn is_directly_in(path: &Path, outer: &Path, mounts: &[Mount]) -> bool {
    let innermost = mounts
        .iter()
        .map(|mount| mount.container_path.as_path())
        .filter(|ancestor| path != *ancestor && path.starts_with(ancestor))
        .max_by_key(|ancestor| ancestor.components().count());
    innermost == Some(outer)
}

impl MountPoint<'_> {
    /// Creates the mount point and its parents in the volume of `outer`.
    fn create_in(&self, outer: &Mount) -> io::Result<()> {
        let volume = SafeDir::open(&outer.host_path)?;
        let path = self.path.trim_prefix(&outer.container_path);

        let parents: Vec<&Path> = path.ancestors().skip(1).filter(|parent| !parent.is_empty()).collect();
        for dir in parents.into_iter().rev() {
            ignore_existing(volume.create_dir(dir, DIR_ACCESS))?;
        }

        if self.is_dir {
            ignore_existing(volume.create_dir(path, DIR_ACCESS))
        } else {
            ignore_existing(volume.create_file(path, b"", FILE_ACCESS))
        }
    }
}

fn ignore_existing<T>(result: io::Result<T>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}
