//! Finds and removes the mounts of pods.

use std::io;
use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;
use kube_node_host::mount_table;
use rustix::mount::{UnmountFlags, unmount};

/// The subdirectories of the data directory under which every mount belongs to a pod.
const POD_MOUNT_DIRS: [&str; 4] = ["kubelet/pods", "kubelet/plugins", "sandboxes", "run/netns"];

/// Unmounts the pod mounts under the data directory, newest first. Other mounts stay, such as the disk that
/// holds the data directory.
pub(crate) fn unmount_pod_mounts(dir: &Path) -> Result<(), Failure> {
    for point in mount_points()?.iter().rev() {
        if is_pod_mount(point, dir) {
            detach(point)?;
        }
    }
    Ok(())
}

/// A mount could not be removed.
#[derive(Debug, thiserror::Error)]
#[error("unmount {}: {source}", .point.display())]
pub(super) struct UnmountError {
    point: PathBuf,
    source: rustix::io::Errno,
}

/// Unmounts `point` lazily, which succeeds even while its files are in use.
pub(super) fn detach(point: &Path) -> Result<(), UnmountError> {
    unmount(point, UnmountFlags::DETACH).map_err(|source| UnmountError { point: point.to_owned(), source })
}

/// Returns the mount points of this process, oldest first.
pub(crate) fn mount_points() -> io::Result<Vec<PathBuf>> {
    Ok(mount_table::read()?.into_iter().map(|mount| mount.point).collect())
}

fn is_pod_mount(point: &Path, data_dir: &Path) -> bool {
    let Ok(relative) = point.strip_prefix(data_dir) else { return false };
    POD_MOUNT_DIRS.iter().any(|dir| relative.starts_with(dir) && relative != Path::new(dir))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn security_clean_unmounts_only_pod_mounts() {
        for (point, expected) in [
            ("/srv/my state", false),
            ("/srv/my state/store", false),
            ("/srv/my state/kubelet/pods", false),
            ("/srv/my state/kubelet/pods/1/volumes/a", true),
            ("/srv/my state/sandboxes/2/rootfs", true),
            ("/srv/my state2/sandboxes/2/rootfs", false),
        ] {
            assert_eq!(is_pod_mount(Path::new(point), Path::new("/srv/my state")), expected, "{point}");
        }
    }
}
