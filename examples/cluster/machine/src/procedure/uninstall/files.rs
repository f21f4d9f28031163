//! Recognizes and deletes the cluster's entries of a data directory, which may also hold a user's files.

use std::fs;
use std::io::ErrorKind;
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
/// The prefixes of temporary entries, and of the data that `leave` and `restore` set aside. A `0` stands for any digit.
const PREFIXES: [&str; 4] = [".partial-", ".restore-", "left-", "replaced-00000000T000000Z-"];
/// The length of the random text after a prefix.
const RANDOM_LEN: usize = 6;

pub(super) struct DataDirListing {
    /// The cluster's entries, in the order of their deletion.
    pub(super) own: Vec<String>,
    others: Vec<String>,
}

/// Requires the state file of a release. Since `cluster leave` removes that, the lock and the kubelet's directory
/// also do, but only without other files: `/var/lib` may have both.
pub(super) fn check_is_data_dir(dir: &Path) -> Result<(), Failure> {
    let others = list(dir).map_err(|error| format!("{}: {error}", dir.display()))?.others;
    if DataDirState::read(dir).is_ok_and(|state| !state.version.is_empty() && state.has_format()) {
        return Ok(());
    }
    let has_kubelet = dir.join("lock").is_file() && dir.join("kubelet").is_dir();
    let dir = dir.display();
    match others.iter().find(|name| *name != "lost+found") {
        _ if !has_kubelet => Err(format!("{dir} is not the data directory of a cluster; nothing was changed").into()),
        Some(other) => Err(format!(
            "cannot tell whether {dir} is the data directory of a cluster: it has no valid {}, and has other files, such as \
             {other}. If it is, move those away; nothing was changed",
            state::FILE
        )
        .into()),
        None => Ok(()),
    }
}

pub(super) fn list(dir: &Path) -> Result<DataDirListing, Failure> {
    let names = dir.read_dir()?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<std::io::Result<Vec<_>>>()?;
    names.sort_by_cached_key(|name| (MARKERS.contains(&name.as_str()), name.clone()));
    let (own, others) = names.into_iter().partition(|name| is_own(name));
    Ok(DataDirListing { own, others })
}

fn is_own(name: &str) -> bool {
    let is_generated = |prefix: &&str| {
        let (start, random) = name.split_at_checked(prefix.len()).unwrap_or_default();
        start.replace(|char: char| char.is_ascii_digit(), "0") == *prefix
            && random.len() == RANDOM_LEN
            && random.chars().all(|char| char.is_ascii_alphanumeric())
    };
    // The API server writes this record next to its audit log. The log itself is the user's.
    let is_audit_record = name.starts_with('.') && name.ends_with(".kept-until");
    ENTRIES.contains(&name) || MARKERS.contains(&name) || PREFIXES.iter().any(is_generated) || is_audit_record
}

/// Deletes the cluster's entries of the canonical path `dir`. Follows no symbolic link, and deletes nothing if one of
/// `mounts` is in the way. Returns what stays: the other entries, and the targets of the links.
pub(super) fn delete(dir: &Path, mounts: &[u8]) -> Result<Vec<String>, Failure> {
    let DataDirListing { own, mut others } = list(dir)?;
    let paths = Vec::from_iter(own.iter().map(|name| dir.join(name)));
    if let Some(point) = mount_points(mounts).find(|point| paths.iter().any(|path| point.starts_with(path))) {
        let point = point.display();
        return Err(format!(
            "{point} is a mount point, so no data was deleted: unmount it, and run this again"
        )
        .into());
    }
    let targets = paths.iter().filter(|path| path.is_symlink()).filter_map(|link| link.canonicalize().ok());
    others
        .extend(targets.filter(|target| !target.starts_with(dir)).map(|target| target.display().to_string()));
    paths.iter().try_for_each(|path| remove(path))?;
    // The directory stays if it has other files, or is a mount point itself.
    let _ = fs::remove_dir(dir);
    Ok(others)
}

fn remove(path: &Path) -> Result<(), Failure> {
    let removed =
        if path.symlink_metadata()?.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    removed.map_err(|error| {
        let remedy = match error.kind() {
            ErrorKind::PermissionDenied => {
                "; on a rootless node, delete it with `unshare --map-auto --map-root-user rm -rf`, and run this again"
            }
            _ => "",
        };
        format!("{}: {error}{remedy}", path.display()).into()
    })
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
        let var_lib = dir_with(&["lock", "kubelet/a", "containers/b", "dpkg/status"]);
        assert!(check_is_data_dir(var_lib.path()).unwrap_err().to_string().contains("such as dpkg"));
        check_is_data_dir(dir_with(&["lock", "kubelet/a", "lost+found/b"]).path()).unwrap();
    }

    #[test]
    fn uninstall_deletes_only_generated_names_with_known_prefix() {
        assert!(
            ["left-a1B2c3", ".partial-000000", "replaced-20260102T030405Z-a1B2c3"].into_iter().all(is_own)
        );
        assert!(!["left-", "left-overs", "left-ov.txt", "replaced-drives", "leftä"].into_iter().any(is_own));
    }

    #[test]
    fn uninstall_deletes_audit_retention_record_but_not_the_log() {
        let dir = dir_with(&["state.json", "audit.log", ".audit.log.kept-until", "notes.kept-until"]);
        assert_eq!(delete(dir.path(), b"").unwrap(), ["audit.log", "notes.kept-until"]);
    }

    #[test]
    fn uninstall_keeps_other_files_link_targets_and_mounts() {
        let (dir, target) =
            (dir_with(&["store/1.log", "volumes/a/b", "state.json", "notes"]), dir_with(&["a"]));
        std::os::unix::fs::symlink(target.path(), dir.path().join("backups")).unwrap();
        let mounts = format!("/dev/sdb {}/volumes/a ext4 rw 0 0\n", dir.path().display());
        assert!(delete(dir.path(), mounts.as_bytes()).unwrap_err().to_string().contains("is a mount point"));
        assert_eq!(list(dir.path()).unwrap().own, ["backups", "store", "volumes", "state.json"]);
        let backups = target.path().canonicalize().unwrap();
        assert_eq!(delete(dir.path(), b"").unwrap(), ["notes", backups.to_str().unwrap()]);
        assert!(list(dir.path()).unwrap().own.is_empty() && target.path().join("a").exists());
    }
}
