//! Removes a pod's directory without deleting data that is only mounted there.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use kube_node_host::mount_table;
use kube_node_host::safe_dir::SafeDir;
use kube_node_host::sys::{self, Propagation};

use super::manager::io;
use super::vol_data::{TARGET_DIR, entries};
use super::{PodDirs, host::LOCAL_PLUGIN};
use crate::{Error, Result};

/// Unmounts the kubelet's own mounts under a pod's directory, and removes it. A remaining CSI mount is an
/// error, because removing the directory would delete the volume's data.
pub(super) fn remove_pod_dir(dirs: &PodDirs) -> Result<()> {
    let csi_dir = dirs.volume("csi", "");
    if let Some(path) = mounts(&csi_dir)?.first() {
        return Err(Error::Failed(format!("{} is still mounted", path.display())));
    }

    unmount_below(dirs.root())?;
    for volume in entries(&csi_dir)? {
        remove_mount_point(&volume.join(TARGET_DIR))?;
    }
    for parent in [dirs.volume("nfs", ""), dirs.volume(LOCAL_PLUGIN, ""), dirs.legacy_mounts()] {
        for path in entries(&parent)? {
            remove_mount_point(&path)?;
        }
    }

    SafeDir::remove_path(dirs.root()).map_err(io("remove", dirs.root()))
}

/// Removes a volume's mount point, unless it holds data. That was written while the volume was not mounted, so
/// it exists nowhere else.
pub(super) fn remove_mount_point(path: &Path) -> Result<()> {
    let Err(error) = remove_if_empty(path) else { return Ok(()) };
    match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory => Ok(()),
        ErrorKind::DirectoryNotEmpty => Err(Error::Failed(format!(
            "{} is not empty after unmounting: move or delete its contents",
            path.display()
        ))),
        _ => Err(io("remove", path)(error)),
    }
}

/// Removes a directory or a file. Either fails with `DirectoryNotEmpty` if it has contents.
fn remove_if_empty(path: &Path) -> std::io::Result<()> {
    let meta = path.symlink_metadata()?;
    if meta.is_dir() {
        return std::fs::remove_dir(path);
    }
    if meta.is_file() && meta.len() > 0 {
        return Err(ErrorKind::DirectoryNotEmpty.into());
    }
    std::fs::remove_file(path)
}

/// Removes the files that a plugin wrote at its target path and left there, unless anything is still mounted.
pub(super) fn remove_leftover_files(volume_dir: &Path) -> Result<()> {
    let target = volume_dir.join(TARGET_DIR);
    if !mounts(volume_dir)?.is_empty() || target.is_symlink() {
        return Ok(());
    }

    SafeDir::remove_path(&target).map_err(io("remove", &target))
}

/// Fails if a staged volume has since been mounted elsewhere, where detaching it would break its users. Other
/// staging paths and pods' volumes do not count: they are aliases, or volumes that share an export.
pub(super) fn check_no_mount_references(staging_path: &Path) -> Result<()> {
    // Resolving the mount point itself could hang on a dead server.
    let (Some(parent), Some(name)) = (staging_path.parent(), staging_path.file_name()) else { return Ok(()) };
    let Ok(parent) = parent.canonicalize() else { return Ok(()) };
    let point = parent.join(name);

    // The table is in creation order, so the mounts that were made from the staged one follow it.
    let table = mount_table::read().map_err(Error::io("read the mount table"))?;
    let mut later = table.iter().skip_while(|mount| mount.point != point);
    let Some(staged) = later.next() else { return Ok(()) };
    for mount in later {
        if mount.has_same_source(staged) && !mount.point.ends_with(name) && !is_pod_volume(&mount.point) {
            return Err(Error::Conflict(format!("the volume is still mounted at {}", mount.point.display())));
        }
    }
    Ok(())
}

/// Returns whether a path is among the volumes or `subPath` mounts of a pod, under any root directory.
pub(super) fn is_pod_volume(path: &Path) -> bool {
    let parts: Vec<&str> = path.iter().map(|part| part.to_str().unwrap_or_default()).collect();
    parts.windows(3).any(|parts| matches!(parts, ["pods", _, "volumes" | "volume-subpaths"]))
}

/// Unmounts everything below a directory, and removes it.
pub(super) fn remove_tree(dir: &Path) -> Result<()> {
    unmount_below(dir)?;
    SafeDir::remove_path(dir).map_err(io("remove", dir))
}

/// Unmounts everything under a directory, and nothing outside it. The mounts are made private first, because
/// a bind mount may share submounts with its source on the host, and the unmount would propagate there.
pub(super) fn unmount_below(dir: &Path) -> Result<()> {
    let mounts = mounts(dir)?;
    for path in &mounts {
        let made_private = sys::propagate(path, Propagation::Private);
        made_private.map_err(|error| io("separate", path)(error.into()))?;
    }
    for path in mounts.iter().rev() {
        sys::detach(path).map_err(|error| io("unmount", path)(error.into()))?;
    }
    Ok(())
}

/// Returns the mount points under a directory, parents first.
fn mounts(dir: &Path) -> Result<Vec<PathBuf>> {
    let Ok(dir) = std::fs::canonicalize(dir) else { return Ok(Vec::new()) };
    let table = mount_table::read().map_err(Error::io("read the mount table"))?;
    let points = table.into_iter().map(|mount| mount.point);
    let mut found: Vec<PathBuf> = points.filter(|point| point.starts_with(&dir) && *point != dir).collect();
    // The table lists mounts in creation order, and stacked mounts repeat the same path.
    found.sort();
    Ok(found)
}
