//! A component's state directory, private to its owner and locked by one process at a time.

use std::path::Path;

use kube_cluster_compose::Failure;

use crate::storage::data_dir;
pub use crate::storage::dir_lock::StateDir;
pub use crate::storage::dir_lock::{holder, in_use_message, is_other_file_for};
use crate::storage::private_dir::{is_accessible_to_others, restrict};

impl StateDir {
    /// Creates or opens the state directory and locks it against other processes.
    ///
    /// # Errors
    /// Fails if [`make_private`] fails or another process holds the lock.
    pub fn open(dir: &Path) -> Result<Self, Failure> {
        make_private(dir)?;
        Self::lock(dir)
    }
}

/// Creates a directory with mode 0700, or restricts an existing one. It holds tokens, Secret values, and
/// setuid-root binaries from images.
///
/// # Errors
/// Fails if the directory cannot be created, or if other users can access it and it holds unrelated files,
/// because restricting it could lock them out.
pub fn make_private(dir: &Path) -> Result<(), Failure> {
    check(dir)?;
    restrict(dir)
}

/// Runs the checks of [`make_private`] without changing anything.
pub fn check(dir: &Path) -> Result<(), Failure> {
    if is_accessible_to_others(dir) { data_dir::check_component_dir(dir) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn mode(dir: &Path) -> u32 {
        fs::metadata(dir).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn make_private_restricts_new_and_existing_state_dirs() {
        let temp_dir = tempfile::tempdir().unwrap();
        let fresh = temp_dir.path().join("a/b");
        let old = temp_dir.path().join("old");
        make_private(&fresh).unwrap();
        fs::create_dir_all(old.join("pki")).unwrap();
        fs::set_permissions(&old, Permissions::from_mode(0o755)).unwrap();
        make_private(&old).unwrap();
        assert_eq!((mode(&fresh), mode(&old)), (0o700, 0o700));
    }

    #[test]
    fn make_private_rejects_shared_dir_with_unrelated_files() {
        let temp_dir = tempfile::tempdir().unwrap();
        fs::write(temp_dir.path().join("somebody's"), "").unwrap();
        fs::set_permissions(temp_dir.path(), Permissions::from_mode(0o755)).unwrap();
        let error = make_private(temp_dir.path()).unwrap_err().to_string();
        assert!(error.contains("(somebody's)") && mode(temp_dir.path()) == 0o755, "{error}");
        fs::set_permissions(temp_dir.path(), Permissions::from_mode(0o700)).unwrap();
        make_private(temp_dir.path()).unwrap();
    }
}
