//! Folders in `tmp/` of the store.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// A folder that goes with its owner, also when a pull is given up halfway. What stays is removed when the store is opened again.
#[derive(Debug)]
pub(super) struct Scratch(PathBuf);

impl Scratch {
    /// Makes the folder, with the mode of a container's root.
    pub(super) fn create(path: PathBuf) -> io::Result<Self> {
        fs::create_dir(&path)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
        Ok(Self(path))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    /// Removes it now. Blocks.
    pub(super) fn remove(self) {
        let _left = fs::remove_dir_all(&self.0);
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let path = std::mem::take(&mut self.0);
        if let (true, Ok(runtime)) = (path.exists(), tokio::runtime::Handle::try_current()) {
            runtime.spawn_blocking(move || fs::remove_dir_all(path));
        }
    }
}
