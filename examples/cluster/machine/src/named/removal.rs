//! Deletes the files of a stopped cluster.
//!
//! A node's mounts exist only in its own namespace, so the host sees empty mount points whatever became of the node.

use std::fs;
use std::io;
use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::ErrorKind;
use kube_cluster_programs::{host, json_file};
use kube_node_host::mount_table;
use kube_node_host::safe_dir::SafeDir;

use super::clusters::DEFAULT_DIR_NAME;
use super::layout::{self, CONFIG, ClusterRecord, KUBECONFIG, NODES, RECORD, RUN};
use super::{NamedCluster, NamedNode, layer_cache, mounts};
use crate::Error;
use crate::config::local_storage;
use crate::host::directory::readable_entries;
use crate::procedures::helper_process::HelperProcess;

pub(super) fn refuse_mounts(dir: &Path) -> Result<(), Error> {
    let mut points = mount_table::read().map_err(Failure::from)?.into_iter().map(|mount| mount.point);
    match points.find(|point| point.starts_with(dir) && point != dir) {
        Some(point) => Err(Error::new(
            ErrorKind::Refused,
            format!("{} is a mount point: unmount it first", point.display()),
        )),
        None => Ok(()),
    }
}

/// Warns of the volumes that an earlier release has stored in a node, although a mount was meant to keep them.
pub(super) fn warn_of_volumes_outside_mount(node: &NamedNode) {
    let names: Vec<_> = readable_entries(&local_storage::default_path(&node.data_dir()))
        .map(|volume| volume.file_name().to_string_lossy().into_owned())
        .filter(|name| name.starts_with("pvc-"))
        .collect();

    if mounts::volumes_dir(node).is_some() && !names.is_empty() {
        let mount = mounts::VOLUMES;
        tracing::warn!("{} has volumes outside {mount}, which are deleted: {}", node.name, names.join(", "));
    }
}

/// Deletes the files of one stopped node.
pub(super) fn remove_node(node: &NamedNode) -> Result<(), Failure> {
    let logs = layout::logs(&node.cluster_dir, &node.name);
    json_file::remove(&logs.current)?;
    json_file::remove(&logs.previous)?;
    json_file::remove(&layout::process_file(&node.cluster_dir, &node.name))?;

    remove_tree(&node.root()).map_err(|error| format!("{}: {error}", node.root().display()).into())
}

/// Deletes the nodes and the logs, and needs no free space.
pub(super) fn remove_data(cluster: &NamedCluster) -> Result<(), Failure> {
    for logs in cluster.logs() {
        json_file::remove(&logs.current)?;
        json_file::remove(&logs.previous)?;
    }

    for tree in [NODES, RUN].map(|name| cluster.dir().join(name)) {
        remove_tree(&tree).map_err(|error| format!("{}: {error}", tree.display()))?;
    }
    Ok(())
}

/// Deletes the remaining files. The record comes last, so that an interrupted call can be repeated.
pub(super) fn remove_records(dir: &Path) -> Result<(), Failure> {
    let record = ClusterRecord::read(dir)?;
    if record.has_config_files || !record.spec.settings.is_empty() {
        json_file::remove(&dir.join(CONFIG))?;
    }
    for name in [KUBECONFIG, "lock", RECORD] {
        json_file::remove(&dir.join(format!(".{name}.tmp")))?;
        json_file::remove(&dir.join(name))?;
    }

    // The directory stays if the user has put other files in it.
    let is_removed = fs::remove_dir(dir).is_ok();
    if is_removed && let Some(parent) = dir.parent() {
        layer_cache::remove_if_empty(parent);
        if parent.ends_with(DEFAULT_DIR_NAME) {
            let _not_empty = fs::remove_dir(parent);
        }
    }
    Ok(())
}

pub(super) fn remove_tree(tree: &Path) -> Result<(), Failure> {
    match SafeDir::remove_path(tree) {
        // Images and volumes have files of the user's subordinate IDs.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied && !host::is_root() => {
            HelperProcess::DeleteTree.run(tree)
        }
        removed => Ok(removed?),
    }
}
