//! Exposes the kubelet's files at the standard paths that DaemonSets expect. The files stay in the data
//! directory and are bind-mounted, because a symlink would dangle in a container that mounts `/var/log`.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::host;
use kube_cluster_programs::progress::Progress;

use super::directory::readable_entries;
use super::mounts;
use crate::state::volume_dirs::owner::is_same_file;

const POD_LOGS: &str = "/var/log/pods";
const CONTAINER_LOGS: &str = "/var/log/containers";
const MOUNTS: [StandardPath; 2] = [
    StandardPath { name: "kubelet", target: "/var/lib/kubelet", mode: 0o700 },
    StandardPath { name: "logs", target: POD_LOGS, mode: 0o750 },
];

/// A subdirectory of the data directory, and the path on which it is mounted.
struct StandardPath {
    name: &'static str,
    target: &'static str,
    /// The subdirectory's own mode. The data directory's permissions do not protect the target.
    mode: u32,
}

/// Creates the bind mounts, only for the cluster in the default data directory. Leaves another kubelet's
/// directories untouched.
pub(crate) fn mount(data_dir: &Path, progress: &Progress) {
    if data_dir != host::default_data_dir() {
        return;
    }

    for StandardPath { name, target, mode } in MOUNTS {
        let source = data_dir.join(name);
        if let Err(error) = bind(&source, Path::new(target), mode) {
            progress.say(&format!(
                "  {target} is left alone ({error}): DaemonSets have to mount {}",
                source.display()
            ));
        }
    }
}

fn bind(source: &Path, target: &Path, mode: u32) -> io::Result<()> {
    if is_same_file(source, target) {
        return Ok(());
    }
    if has_files(target) {
        return Err(io::Error::other("it has another kubelet's files"));
    }

    fs::create_dir_all(source)?;
    fs::set_permissions(source, Permissions::from_mode(mode))?;
    fs::create_dir_all(target)?;
    Ok(rustix::mount::mount_bind(source, target)?)
}

/// Points the kubelet at the standard log paths that DaemonSets expect.
pub(crate) fn configure(config: &mut kube_node::Config) {
    if is_same_file(&config.log_dir, Path::new(POD_LOGS)) {
        config.log_dir = POD_LOGS.into();
        config.container_log_links = Some(CONTAINER_LOGS.into());
    }
}

/// Removes this data directory's bind mounts, and the links to its containers' logs.
pub(crate) fn unmount(data_dir: &Path) -> Result<(), Failure> {
    if is_same_file(&data_dir.join("logs"), Path::new(POD_LOGS)) {
        for entry in readable_entries(Path::new(CONTAINER_LOGS)) {
            let link = entry.path();
            if link.read_link().is_ok_and(|log| log.starts_with(POD_LOGS)) {
                fs::remove_file(link)?;
            }
        }
        remove_dir_if_unused(CONTAINER_LOGS);
    }

    for StandardPath { name, target, .. } in MOUNTS {
        if is_bind_mount_of(Path::new(target), &data_dir.join(name)) {
            mounts::detach(Path::new(target))?;
            remove_dir_if_unused(target);
        }
    }
    Ok(())
}

/// Whether `source` is bind-mounted on `target`.
fn is_bind_mount_of(target: &Path, source: &Path) -> bool {
    // The two are also the same file without a mount if `target` is a symlink to `source`, or is `source` itself.
    let is_real_dir = fs::symlink_metadata(target).is_ok_and(|metadata| metadata.is_dir());
    is_real_dir && source != target && is_same_file(source, target)
}

fn remove_dir_if_unused(dir: &str) {
    // This fails for a directory that holds another program's files or is still mounted, which has to stay.
    let _ = fs::remove_dir(dir);
}

/// Removes the bind mounts whose source has been deleted with the data directory.
pub(crate) fn unmount_deleted(data_dir: &Path) {
    if data_dir != host::default_data_dir() {
        return;
    }

    for StandardPath { target, .. } in MOUNTS {
        // A mount point shows the inode of its source, which has no links left once it is deleted.
        let is_source_deleted = fs::symlink_metadata(target).is_ok_and(|source| source.nlink() == 0);
        if !is_source_deleted {
            continue;
        }

        if let Err(error) = mounts::detach(Path::new(target)) {
            tracing::debug!(%error, "failed to remove the mount of a deleted directory, so it stays");
        }
        remove_dir_if_unused(target);
    }
}

/// Whether `dir` contains any file, recursively. Empty directories do not count, because a
/// `DirectoryOrCreate` hostPath leaves them behind.
fn has_files(dir: &Path) -> bool {
    readable_entries(dir)
        .any(|entry| !entry.file_type().is_ok_and(|kind| kind.is_dir()) || has_files(&entry.path()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bind_mount_refuses_another_kubelets_directory() {
        let dir = tempfile::tempdir().unwrap();
        let theirs = dir.path().join("theirs");
        fs::create_dir_all(theirs.join("pki")).unwrap();
        assert!(!has_files(&theirs));
        fs::write(theirs.join("pki/kubelet.crt"), "").unwrap();
        let refusal = bind(&dir.path().join("ours"), &theirs, 0o700).unwrap_err();
        assert_eq!(refusal.to_string(), "it has another kubelet's files");
    }
}
