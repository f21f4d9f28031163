//! The directory for new local volumes.

use std::path::{Component, Path, PathBuf};

use super::MachineConfig;

/// The paths at which parts of the data directory may be mounted.
const KUBELET_DIRS: [&str; 2] = ["/var/lib/kubelet", "/var/log/pods"];

impl MachineConfig {
    pub(crate) fn local_storage_path(&self) -> PathBuf {
        self.roles.local_storage_path.clone().unwrap_or_else(|| default_path(&self.data_dir))
    }
}

pub(crate) fn default_path(data_dir: &Path) -> PathBuf {
    data_dir.join("volumes")
}

/// Returns the data directory whose [`default_path`] would be `dir`.
pub(crate) fn data_dir_of(dir: &Path) -> Option<&Path> {
    dir.parent().filter(|parent| default_path(parent) == dir)
}

/// Rejects a path that a PersistentVolume cannot name, or whose volumes other commands would move or delete.
/// The error is the validation message.
pub(crate) fn check(path: &Path, data_dir: &Path) -> Result<(), String> {
    if path == default_path(data_dir) {
        return Ok(());
    }

    let cause = if path.to_str().is_none() || path.components().any(|part| part == Component::ParentDir) {
        "expected a path in UTF-8 and without `..`"
    } else if path.starts_with(data_dir) {
        "expected DATA_DIR/volumes, or a directory outside the data directory"
    } else if KUBELET_DIRS.iter().any(|dir| path.starts_with(dir)) {
        "expected a directory outside the kubelet's"
    } else {
        return Ok(());
    };
    Err(format!("--local-storage-path {}: {cause}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_storage_path_is_default_or_outside_data_dir() {
        let is_valid = |path: &str| check(path.as_ref(), "/data".as_ref()).is_ok();

        assert!(["/data/volumes/", "/data2", "/mnt/disk"].into_iter().all(is_valid));
        assert!(!["/data", "/data/kubelet/a", "/data/volumes/a", "/mnt/../a"].into_iter().any(is_valid));
        assert!(!is_valid("/var/lib/kubelet/volumes"));
    }
}
