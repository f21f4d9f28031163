//! Temporary directories under the image store's `tmp/`.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use kube_node_host::safe_dir::SafeDir;

/// A temporary directory that is removed on drop, even if a pull is cancelled. Leftovers are removed when the
/// store is next opened.
#[derive(Debug)]
pub(super) struct ScratchDir(PathBuf);

impl ScratchDir {
    /// Creates the directory with mode 0755, as for a container's root directory.
    pub(super) fn create(path: PathBuf) -> io::Result<Self> {
        fs::create_dir(&path)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
        Ok(Self(path))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    /// Removes the directory immediately. Blocks the thread.
    pub(super) fn remove(self) {
        // After a failure, `drop` tries again.
        let _ = SafeDir::remove_path(&self.0);
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        // A cancelled pull drops this on an async worker thread, which must not block.
        let path = std::mem::take(&mut self.0);
        if path.exists()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn_blocking(move || SafeDir::remove_path(&path));
        }
    }
}
