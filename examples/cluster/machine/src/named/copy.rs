//! Keeps a copy of a named cluster away from what its original has on the host.
//!
//! A node cannot do that itself: it has the same paths wherever its cluster is.

use std::path::{Path, PathBuf};

use kube_cluster_programs::data_dir::DataDirRecord;
use kube_cluster_programs::failure::ErrorKind;

use super::layout::ClusterRecord;
use super::{Mount, NamedNode};
use crate::Error;
use crate::state::volume_dirs::{self, owner::is_same_file};

/// Returns the directory that the cluster in `dir` was copied from, while the original is still there.
pub(super) fn original(record: &ClusterRecord, dir: &Path) -> Option<PathBuf> {
    // An earlier release recorded only the layer cache, which it created beside the cluster.
    let created_at = record.layer_cache.as_ref().map(|cache| cache.with_file_name(&record.name));
    let home = record.home.clone().or(created_at).filter(|home| !is_same_file(home, dir))?;

    // After a move, an unrelated cluster may have been created at the former place. A copy has its original's ID.
    let own = first_node_record(record, dir)?;
    let at_home = first_node_record(record, &home)?;
    if own.id == at_home.id { Some(home) } else { None }
}

/// Reads the record of the first node's data directory, for the cluster in `dir`.
fn first_node_record(record: &ClusterRecord, dir: &Path) -> Option<DataDirRecord> {
    let data_dir = record.nodes(dir).first()?.data_dir();
    DataDirRecord::read(&data_dir)
}

/// Refuses a copy whose nodes would keep their volumes in the same mount as the original's.
pub(super) fn refuse_shared_volumes(record: &ClusterRecord, dir: &Path) -> Result<(), Error> {
    let Some(original) = original(record, dir) else { return Ok(()) };
    let originals = ClusterRecord::read(&original)?.nodes(&original);
    let taken: Vec<_> = originals.iter().flat_map(volume_dirs_on_host).collect();

    let mut own = record.nodes(dir).into_iter().flat_map(|node| volume_dirs_on_host(&node));
    let Some(shared) = own.find(|own| taken.iter().any(|other| is_same_file(own, other))) else {
        return Ok(());
    };
    Err(Error::new(
        ErrorKind::Refused,
        format!(
            "{} is a copy of {}, whose volumes are in {}: copy those too and change the mount in the copy's \
         cluster.json, or move the original away",
            dir.display(),
            original.display(),
            shared.display()
        ),
    ))
}

/// Returns the host's paths of those directories of a node's volumes that are in a user's mount.
fn volume_dirs_on_host(node: &NamedNode) -> Vec<PathBuf> {
    let mut on_host = Vec::new();
    for dir in volume_dirs::external(&node.data_dir()) {
        for Mount { host, node: target, .. } in &node.spec.mounts {
            if let Ok(relative) = dir.strip_prefix(target) {
                on_host.push(host.join(relative));
            }
        }
    }
    on_host
}
