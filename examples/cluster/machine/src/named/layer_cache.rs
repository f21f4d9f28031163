//! The image layers that a user's clusters share, seen from the host.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, symlink};
use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;
use kube_node::internal::image::SharedLayers;
use ring::digest::{SHA256, digest};
use rustix::process::geteuid;
use serde::Serialize;

use super::layout::{ClusterRecord, NODE_DATA_DIR, NODES, below};
use super::removal;

/// Begins the name of a link from the cache to a cluster that uses it from another directory.
const MOVED_CLUSTER_PREFIX: &str = "cluster-";

/// A layer in the cache of [`Clusters`](super::Clusters).
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct CachedLayer {
    /// The start of the layer's chain ID.
    pub id: String,
    /// The size of its files.
    pub bytes: u64,
    /// The clusters, running or stopped, that use it.
    pub clusters: BTreeSet<String>,
}

/// The cache is private to a user, whose subordinate IDs own its files.
pub(super) fn path(clusters_dir: &Path) -> PathBuf {
    clusters_dir.join(format!(".layers-{}", geteuid().as_raw()))
}

/// Returns a cluster's cache, if it has one. The cache may have been moved together with the cluster.
pub(super) fn open(cluster: &ClusterRecord, cluster_dir: &Path) -> io::Result<Option<PathBuf>> {
    let Some(recorded) = &cluster.layer_cache else { return Ok(None) };
    let sibling = cluster_dir.with_file_name(recorded.file_name().unwrap_or_default());
    let dir = if recorded.is_dir() { recorded.clone() } else { sibling };

    DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
    let dir = dir.canonicalize()?;

    if dir.parent() != cluster_dir.parent() {
        let hash = digest(&SHA256, cluster_dir.as_os_str().as_encoded_bytes());
        let link = dir.join(format!("{MOVED_CLUSTER_PREFIX}{}", hex::encode(hash)));
        // Without the link, a prune would not see this cluster, and would delete its layers.
        if let Err(error) = symlink(cluster_dir, &link)
            && !link.is_symlink()
        {
            return Err(error);
        }
    }
    Ok(Some(dir))
}

pub(super) fn list(clusters_dir: &Path) -> Result<Vec<CachedLayer>, Failure> {
    let mut users = users(clusters_dir)?;
    let layers = SharedLayers::new(path(clusters_dir)).sizes()?.into_iter();

    Ok(layers
        .map(|(id, bytes)| CachedLayer { clusters: users.remove(&id).unwrap_or_default(), id, bytes })
        .collect())
}

/// Deletes the layers that no cluster uses, and returns them. Waits for pulls in progress.
pub(super) fn prune(clusters_dir: &Path) -> Result<Vec<CachedLayer>, Failure> {
    if !path(clusters_dir).exists() {
        return Ok(Vec::new());
    }

    let cache = SharedLayers::new(path(clusters_dir));
    let _lock = cache.lock_all()?;
    let mut unused = list(clusters_dir)?;
    unused.retain(|layer| layer.clusters.is_empty());

    let garbage = cache.discard(unused.iter().map(|layer| layer.id.as_str()))?;
    for tree in &garbage {
        removal::remove_tree(tree)?;
    }
    Ok(unused)
}

/// Removes a cache that has never held a layer, once the last cluster is gone.
pub(super) fn remove_if_empty(clusters_dir: &Path) {
    if entries(clusters_dir).is_ok_and(|entries| entries == [path(clusters_dir)]) {
        let _not_empty = fs::remove_dir(path(clusters_dir));
    }
}

/// Returns the clusters that link to each layer. A directory that cannot be read is an error, since it may have links.
fn users(clusters_dir: &Path) -> Result<BTreeMap<String, BTreeSet<String>>, Failure> {
    let moved = entries(&path(clusters_dir))?
        .into_iter()
        .filter(|entry| file_name(entry).starts_with(MOVED_CLUSTER_PREFIX))
        .filter_map(|link| link.read_link().ok());

    let mut users = BTreeMap::<_, BTreeSet<_>>::new();
    for cluster in entries(clusters_dir)?.into_iter().chain(moved) {
        // Another user's clusters have a cache of their own.
        match fs::metadata(&cluster) {
            Ok(dir) if dir.uid() == geteuid().as_raw() => {}
            Ok(_) => continue,
            Err(error) if is_missing(&error) => continue,
            Err(error) => return Err(format!("{}: {error}", cluster.display()).into()),
        }

        for node in entries(&cluster.join(NODES))? {
            for layer in entries(&below(node, NODE_DATA_DIR).join("layers"))? {
                users.entry(file_name(&layer)).or_default().insert(file_name(&cluster));
            }
        }
    }
    Ok(users)
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Lists a directory. A path that is missing, or is no directory, has no entries.
fn entries(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let listed: io::Result<Vec<PathBuf>> =
        fs::read_dir(dir).and_then(|entries| entries.map(|entry| entry.map(|entry| entry.path())).collect());
    match listed {
        Err(error) if is_missing(&error) => Ok(Vec::new()),
        entries => entries.map_err(|error| format!("{}: {error}", dir.display()).into()),
    }
}

fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layer_prune_fails_if_a_moved_cluster_cannot_be_examined() {
        let dir = tempfile::tempdir().unwrap();
        let clusters = dir.path().join("clusters");
        let moved = dir.path().join("moved");
        fs::create_dir_all(path(&clusters)).unwrap();
        symlink(&moved, path(&clusters).join("cluster-a")).unwrap();
        assert!(users(&clusters).unwrap().is_empty(), "a deleted cluster uses no layers");

        symlink(&moved, &moved).unwrap();

        assert!(users(&clusters).unwrap_err().to_string().contains("moved"));
    }
}
