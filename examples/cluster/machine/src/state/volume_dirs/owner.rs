//! Finds the data directory to which a directory of volumes belongs.
//!
//! A copy of a data directory, or a restored backup, names the same `--local-storage-path` as its original. Only a
//! file in that path can tell them apart.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use kube_cluster_programs::data_dir::DataDirRecord;

use super::external;
use crate::config::local_storage;
use crate::state::history;

/// Holds the path of the owner.
const MARKER: &str = ".cluster-data-dir";

/// Returns the data directory other than `data_dir` that keeps its volumes in `dir`, if there still is one.
pub(crate) fn other_owner(dir: &Path, data_dir: &Path) -> Option<PathBuf> {
    let real = dir.canonicalize().ok()?;
    if data_dir.canonicalize().is_ok_and(|own| real.starts_with(own)) {
        return None;
    }

    // Earlier releases wrote no marker.
    let marked = fs::read_to_string(dir.join(MARKER)).ok().map(PathBuf::from);
    let claimant = marked.or_else(|| previous_path(data_dir));

    let candidates = [real.parent(), dir.parent(), claimant.as_deref()];
    let is_owner = |other: &&Path| !is_same_file(other, data_dir) && keeps_volumes_in(other, dir);
    candidates.into_iter().flatten().find(is_owner).map(Path::to_owned)
}

/// Marks `dir` as belonging to `data_dir`. A disk that is missing, full or read-only does not keep a node from starting.
pub(super) fn mark(dir: &Path, data_dir: &Path) {
    let Ok(owner) = data_dir.canonicalize() else { return };
    let marker = dir.join(MARKER);
    let owner = owner.as_os_str().as_encoded_bytes();

    if dir.is_dir()
        && !fs::read(&marker).is_ok_and(|marked| marked == owner)
        && let Err(error) = kube_shared_base::file::replace(&marker, 0o600, owner)
    {
        tracing::warn!(%error, "failed to write {}", marker.display());
    }
}

pub(super) fn is_marked(dir: &Path) -> bool {
    dir.join(MARKER).exists()
}

/// Returns the path from which a data directory was last moved or copied, even if it has not started since.
pub(crate) fn previous_path(data_dir: &Path) -> Option<PathBuf> {
    let record = DataDirRecord::read(data_dir)?;
    if is_same_file(record.path.as_ref(), data_dir) {
        return record.history.previous.map(PathBuf::from);
    }
    Some(record.path.into())
}

pub(super) fn is_data_dir(dir: &Path) -> bool {
    DataDirRecord::read(dir).is_some() || dir.join(history::FILE).is_file()
}

/// Whether two paths lead to one file or directory that exists.
pub(crate) fn is_same_file(one: &Path, other: &Path) -> bool {
    let inode = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
    inode(one).is_some_and(|one| Some(one) == inode(other))
}

fn keeps_volumes_in(data_dir: &Path, dir: &Path) -> bool {
    let mut dirs = external(data_dir);
    dirs.insert(local_storage::default_path(data_dir));
    dirs.iter().any(|own| is_same_file(own, dir)) && is_data_dir(data_dir)
}
