//! Removes the logs of orphaned pods.

use std::path::{Path, PathBuf};

use kube_node_host::safe_dir::SafeDir;

/// The maximum number of log directories removed per call. The rest wait for the next cleanup.
const MAX_DIRS_PER_CLEANUP: usize = 500;

/// Removes the log directories of deleted pods in the background.
pub(in crate::agent) fn remove_orphans(dirs: impl Iterator<Item = PathBuf>) {
    let orphans: Vec<PathBuf> = dirs.take(MAX_DIRS_PER_CLEANUP).collect();
    if orphans.is_empty() {
        return;
    }

    tokio::task::spawn_blocking(move || {
        for path in &orphans {
            remove(path);
        }
    });
}

fn remove(path: &Path) {
    // Unlike `fs::remove_dir_all`, this does not descend into a filesystem that is mounted below the directory.
    match SafeDir::remove_path(path) {
        Ok(()) => tracing::debug!(path = %path.display(), "removed orphaned pod logs"),
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "failed to remove orphaned pod logs, retrying later");
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use kube_node_host::sys;

    #[test]
    fn as_root_log_removal_crosses_no_mount() {
        if !test_support::require_root() {
            return;
        }
        let logs = tempfile::tempdir().unwrap();
        let disk = tempfile::tempdir().unwrap();
        let mount_point = logs.path().join("c");
        std::fs::create_dir(&mount_point).unwrap();
        std::fs::write(disk.path().join("file"), "mine").unwrap();

        rustix::mount::mount_bind(disk.path(), &mount_point).unwrap();
        super::remove(logs.path());
        sys::detach(&mount_point).unwrap();

        assert!(disk.path().join("file").exists());
    }
}
