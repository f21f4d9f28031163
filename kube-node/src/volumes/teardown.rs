//! Removes a pod's directory without deleting data that is only mounted there.

use std::path::{Path, PathBuf};

use kube_node_host::mount_table;
use kube_node_host::safe_dir::SafeDir;
use kube_node_host::sys::{self, Propagation};

use super::PodDirs;
use super::manager::io;
use crate::{Error, Result};

/// Unmounts the kubelet's own mounts under a pod's directory, and removes it. A remaining CSI mount is an
/// error, because removing the directory would delete the volume's data.
pub(super) fn remove_pod_dir(dirs: &PodDirs) -> Result<()> {
    let csi_dir = dirs.volume("csi", "");
    if let Some(path) = mounts(&csi_dir)?.first() {
        return Err(Error::Failed(format!("{} is still mounted", path.display())));
    }
    remove_tree(dirs.root())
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
