//! Deletes the files of a stopped cluster.
//!
//! A node's mounts exist only in its own namespace, so the host sees empty mount points whatever became of the node.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::{host, json_file};
use kube_node_host::mount_table;
use kube_node_host::safe_dir::SafeDir;

use super::NamedCluster;
use super::clusters::DEFAULT_DIR_NAME;
use super::layout::{KUBECONFIG, NODES, RECORD, RUN};
use crate::Error;
use crate::procedures::helper_process::HelperProcess;

pub(super) fn refuse_mounts(dir: &Path) -> Result<(), Error> {
    let mut points = mount_table::read().map_err(Failure::from)?.into_iter().map(|mount| mount.point);
    match points.find(|point| point.starts_with(dir) && point != dir) {
        Some(point) => Err(Error::Refused(format!("{} is a mount point: unmount it first", point.display()))),
        None => Ok(()),
    }
}

/// Deletes the nodes and the logs, and needs no free space.
pub(super) fn remove_data(cluster: &NamedCluster) -> Result<(), Failure> {
    let mut logs = cluster.logs().into_iter().flat_map(|logs| [logs.current, logs.previous]);
    logs.try_for_each(|file| json_file::remove(&file))?;

    for tree in [NODES, RUN].map(|name| cluster.dir().join(name)) {
        remove_tree(&tree).map_err(|error| format!("{}: {error}", tree.display()))?;
    }
    Ok(())
}

/// Deletes the remaining files. The record comes last, so that an interrupted call can be repeated.
pub(super) fn remove_records(dir: &Path) -> Result<(), Failure> {
    for name in [KUBECONFIG, "lock", RECORD] {
        json_file::remove(&dir.join(format!(".{name}.tmp")))?;
        json_file::remove(&dir.join(name))?;
    }

    let default_parent = dir.parent().filter(|parent| parent.ends_with(DEFAULT_DIR_NAME));
    let _not_empty = [dir].into_iter().chain(default_parent).try_for_each(fs::remove_dir);
    Ok(())
}

fn remove_tree(tree: &Path) -> Result<(), Failure> {
    match SafeDir::remove_path(tree) {
        // Images and volumes have files of the user's subordinate IDs.
        Err(error) if error.kind() == ErrorKind::PermissionDenied && !host::is_root() => {
            HelperProcess::DeleteTree.run(tree)
        }
        removed => Ok(removed?),
    }
}
