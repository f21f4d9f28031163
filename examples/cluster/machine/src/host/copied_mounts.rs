//! Empties the pods' mount points in a new copy of a data directory.
//!
//! A copy that was made while pods ran has their volumes' files in place of the mounts. The kubelet deletes nothing in
//! a mount point, so those pods could neither start nor terminate. The files are set aside rather than deleted: an
//! interrupted `mv` looks like a copy, and has removed them from the volumes.

use std::path::{Path, PathBuf};
use std::{fs, io};

use kube_cluster_compose::Failure;
use kube_node_host::mount_table;

use super::neighbors::recorded_original;

/// The mount points below the kubelet's directory.
const MOUNT_POINTS: [&str; 6] = [
    "plugins/kubernetes.io/csi/*/*/globalmount",
    "pods/*/volume-mounts/*",
    "pods/*/volume-subpaths",
    "pods/*/volumes/kubernetes.io~csi/*/mount",
    "pods/*/volumes/kubernetes.io~local-volume/*",
    "pods/*/volumes/kubernetes.io~nfs/*",
];

/// The directory below the kubelet's that gets the files.
const SET_ASIDE: &str = "copied-mounts";

/// Does nothing unless `data_dir` is a copy that has not started yet, and its original still exists. A failure affects
/// only some pods, whose events name the files.
pub(crate) fn clear(data_dir: &Path) {
    if recorded_original(data_dir).is_some()
        && let Err(error) = clear_unless_mounted(&data_dir.join("kubelet"))
    {
        tracing::warn!(%error, "failed to empty the copied mount points, so their pods may not start");
    }
}

fn clear_unless_mounted(kubelet_dir: &Path) -> Result<(), Failure> {
    let Ok(root) = kubelet_dir.canonicalize() else { return Ok(()) };
    if mount_table::read()?.iter().any(|mount| mount.point.starts_with(&root) && mount.point != root) {
        return Ok(());
    }

    for pattern in MOUNT_POINTS {
        for mount_point in matching_dirs(&root, pattern)? {
            if mount_point.read_dir()?.next().is_some() {
                set_aside(&root, &mount_point)?;
            }
        }
    }
    Ok(())
}

/// Replaces a mount point by an empty directory.
fn set_aside(root: &Path, mount_point: &Path) -> Result<(), Failure> {
    fs::create_dir_all(root.join(SET_ASIDE))?;
    // A copy of a copy has earlier ones, which must not be replaced.
    let target = tempfile::Builder::new().prefix("").tempdir_in(root.join(SET_ASIDE))?.keep();

    let permissions = mount_point.metadata()?.permissions();
    fs::rename(mount_point, &target)?;
    fs::create_dir(mount_point)?;
    fs::set_permissions(mount_point, permissions)?;

    tracing::warn!(
        "moved the files that were copied from the mount {} to {}",
        mount_point.display(),
        target.display()
    );
    Ok(())
}

/// Returns the directories that match `pattern`, and follows no symbolic link.
fn matching_dirs(root: &Path, pattern: &str) -> io::Result<Vec<PathBuf>> {
    let mut dirs = vec![root.to_owned()];

    for part in pattern.split('/') {
        for dir in std::mem::take(&mut dirs) {
            for entry in dir.read_dir()? {
                let entry = entry?;
                if (part == "*" || entry.file_name() == part) && entry.file_type()?.is_dir() {
                    dirs.push(entry.path());
                }
            }
        }
    }
    Ok(dirs)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use kube_cluster_programs::data_dir::DataDir;

    use super::*;

    #[test]
    fn copied_mount_points_are_emptied_but_moved_ones_and_link_targets_are_not() {
        for (change, is_kept) in [("cp -a a b", false), ("mv a b", true)] {
            let root = tempfile::tempdir().unwrap();
            let exists = |path: &str| root.path().join(path).exists();
            std::fs::create_dir(root.path().join("a")).unwrap();
            DataDir::inspect(&root.path().join("a")).unwrap().claim().unwrap();

            let volumes = "kubelet/pods/1/volumes/kubernetes.io~";
            let script = format!(
                "mkdir -p disk/data a/{volumes}local-volume/bound/data a/{volumes}empty-dir/v/data
                ln -s $PWD/disk a/{volumes}local-volume/linked; {change}"
            );
            assert!(Command::new("sh").args(["-ec", &script]).current_dir(&root).status().unwrap().success());

            clear(&root.path().join("b"));
            assert_eq!(exists(&format!("b/{volumes}local-volume/bound/data")), is_kept, "{change}");
            let set_aside = matching_dirs(&root.path().join("b/kubelet"), "copied-mounts/*/data").unwrap();
            assert_eq!(set_aside.is_empty(), is_kept, "{change}");
            assert!(exists(&format!("b/{volumes}empty-dir/v/data")) && exists("disk/data"));
        }
    }
}
