//! Recognizes and deletes the cluster's entries of a data directory, which may also hold a user's files.

use std::fs;
use std::path::Path;

use kube_cluster_compose::Failure;

use crate::clean::mount_points;
use crate::maintenance::state::{self, DataDirState};

/// The entries that identify a data directory. They are deleted last, so that an interrupted deletion can be repeated.
const MARKERS: [&str; 3] = ["kubelet", "lock", state::FILE];
const ENTRIES: [&str; 41] = [
    "addons",
    "addons.json",
    "admin.kubeconfig",
    "backups",
    "config.yaml",
    "config.yaml.from-backup",
    "containers",
    "control-plane.json",
    "control-plane.wish",
    "controller-manager.kubeconfig",
    "cri.sock",
    "downloads",
    "etcd",
    "former-join.json",
    "health.sock",
    "images",
    "images.json",
    "images.sock",
    "joined.json",
    "kube-proxy.kubeconfig",
    "kubelet.kubeconfig",
    "layers",
    "logs",
    "maintenance.json",
    "manifests",
    "network",
    "node.json",
    "pki",
    "ranges.json",
    "records",
    "registries.yaml",
    "rocksdb",
    "rootless",
    "run",
    "sandboxes",
    "scheduler.kubeconfig",
    "settings.json",
    "store",
    "tmp",
    "version",
    "volumes",
];
/// The prefixes of temporary entries, and of the data that `leave` and `restore` set aside.
const PREFIXES: [&str; 4] = [".partial-", ".restore-", "left-", "replaced-"];

pub(super) struct DataDirListing {
    /// The cluster's entries, in the order of their deletion.
    pub(super) own: Vec<String>,
    others: Vec<String>,
}

/// Requires the state file of a release or, since `cluster leave` removes that, the lock and the kubelet's directory.
pub(super) fn check_is_data_dir(dir: &Path) -> Result<(), Failure> {
    dir.read_dir().map_err(|error| format!("{}: {error}", dir.display()))?;
    let is_release_state = |state: DataDirState| !state.version.is_empty() && state.has_format();
    let has_kubelet = dir.join("lock").is_file() && dir.join("kubelet").is_dir();
    if has_kubelet || DataDirState::read(dir).is_ok_and(is_release_state) {
        return Ok(());
    }
    Err(format!("{} is not the data directory of a cluster; nothing was changed", dir.display()).into())
}

pub(super) fn list(dir: &Path) -> Result<DataDirListing, Failure> {
    let names = dir.read_dir()?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<std::io::Result<Vec<_>>>()?;
    names.sort_by_cached_key(|name| (MARKERS.contains(&name.as_str()), name.clone()));
    let is_own = |name: &String| {
        ENTRIES.iter().chain(&MARKERS).any(|entry| entry == name)
            || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
    };
    let (own, others) = names.into_iter().partition(is_own);
    Ok(DataDirListing { own, others })
}

/// Deletes the cluster's entries of the canonical path `dir`, and returns the others. Follows no symbolic link, and
/// deletes nothing if one of `mounts` is in the way.
pub(super) fn delete(dir: &Path, mounts: &[u8]) -> Result<Vec<String>, Failure> {
    let DataDirListing { own, others } = list(dir)?;
    let paths = Vec::from_iter(own.iter().map(|name| dir.join(name)));
    if let Some(point) = mount_points(mounts).find(|point| paths.iter().any(|path| point.starts_with(path))) {
        let point = point.display();
        return Err(format!(
            "{point} is a mount point, so no data was deleted: unmount it, and run this again"
        )
        .into());
    }
    for path in paths {
        let removed = if path.symlink_metadata()?.is_dir() {
            fs::remove_dir_all(&path)
        } else {
            fs::remove_file(&path)
        };
        removed.map_err(|error| format!("{}: {error}", path.display()))?;
    }
    // The directory stays if it has other files, or is a mount point itself.
    let _ = fs::remove_dir(dir);
    Ok(others)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dir_with(files: &[&str]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for path in files.iter().map(|file| dir.path().join(file)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, r#"{"version": "1"}"#).unwrap();
        }
        dir
    }

    #[test]
    fn uninstall_refuses_directory_that_only_resembles_data_directory() {
        assert!(check_is_data_dir(dir_with(&["state.json", "lock", "images/a", "logs/b"]).path()).is_err());
        check_is_data_dir(dir_with(&["lock", "kubelet/a"]).path()).unwrap();
    }

    #[test]
    fn uninstall_keeps_other_files_link_targets_and_mounts() {
        let (dir, target) =
            (dir_with(&["store/1.log", "volumes/a/b", "state.json", "notes"]), dir_with(&["a"]));
        std::os::unix::fs::symlink(target.path(), dir.path().join("backups")).unwrap();
        let mounts = format!("/dev/sdb {}/volumes/a ext4 rw 0 0\n", dir.path().display());
        assert!(delete(dir.path(), mounts.as_bytes()).unwrap_err().to_string().contains("is a mount point"));
        assert_eq!(list(dir.path()).unwrap().own, ["backups", "store", "volumes", "state.json"]);
        assert_eq!(delete(dir.path(), b"").unwrap(), ["notes"]);
        assert!(list(dir.path()).unwrap().own.is_empty() && target.path().join("a").exists());
    }
}
