//! A fake storage plugin backed by local directories.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use parking_lot::Mutex;

use crate::{Error, Result};
use crate::{PublishVolume, StageVolume, StoragePlugin, VolumeRef, VolumeStats};

/// The reported capacity of a fake volume, in bytes.
const CAPACITY: u64 = 1 << 30;

/// A storage plugin whose volumes are directories published as symlinks, so it works without root. It rejects
/// out-of-order calls: publishing an unstaged volume, and unstaging a published volume.
#[derive(Debug)]
pub struct FakeStorage {
    name: String,
    dir: PathBuf,
    state: Mutex<FakeStorageState>,
}

#[derive(Debug, Default)]
struct FakeStorageState {
    staged: BTreeSet<String>,
    /// Volume IDs by target path.
    published: BTreeMap<PathBuf, String>,
}

impl FakeStorage {
    /// Creates a driver called `name` that stores its volumes under `dir`. Each volume is created when it is
    /// first staged.
    #[must_use]
    pub fn new(name: &str, dir: PathBuf) -> Self {
        Self { name: name.to_owned(), dir, state: Mutex::default() }
    }

    /// Returns the IDs of the staged volumes.
    #[must_use]
    pub fn staged(&self) -> Vec<String> {
        self.state.lock().staged.iter().cloned().collect()
    }

    /// Returns the IDs of the published volumes, by target path.
    #[must_use]
    pub fn published(&self) -> BTreeMap<PathBuf, String> {
        self.state.lock().published.clone()
    }

    fn volume_path(&self, id: &str) -> Result<PathBuf> {
        if id.is_empty() || id.contains('/') || id.starts_with('.') {
            return Err(Error::Invalid(format!("{id:?} is no volume's name")));
        }
        Ok(self.dir.join(id))
    }
}

#[async_trait]
impl StoragePlugin for FakeStorage {
    fn name(&self) -> &str {
        &self.name
    }

    async fn stage(&self, request: &StageVolume) -> Result<()> {
        let volume = self.volume_path(&request.volume.id)?;
        std::fs::create_dir_all(&volume).map_err(Error::io(format!("create {}", volume.display())))?;
        self.state.lock().staged.insert(request.volume.id.clone());
        Ok(())
    }

    async fn unstage(&self, volume: &VolumeRef, _: &Path) -> Result<()> {
        let mut state = self.state.lock();
        if state.published.values().any(|published| *published == volume.id) {
            return Err(Error::Conflict(format!("volume {:?} is still published", volume.id)));
        }
        state.staged.remove(&volume.id);
        Ok(())
    }

    async fn publish(&self, request: &PublishVolume) -> Result<()> {
        let volume = self.volume_path(&request.volume.id)?;
        let target = &request.target_path;
        let mut state = self.state.lock();
        if !state.staged.contains(&request.volume.id) {
            return Err(Error::Conflict(format!("volume {:?} is not staged", request.volume.id)));
        }

        // The call is idempotent, so the link may be there already.
        if let Err(error) = std::os::unix::fs::symlink(volume, target)
            && error.kind() != ErrorKind::AlreadyExists
        {
            return Err(Error::io(format!("publish at {}", target.display()))(error));
        }
        state.published.insert(target.clone(), request.volume.id.clone());
        Ok(())
    }

    async fn unpublish(&self, _: &VolumeRef, target_path: &Path) -> Result<()> {
        if let Err(error) = std::fs::remove_file(target_path)
            && error.kind() != ErrorKind::NotFound
        {
            return Err(Error::io(format!("remove {}", target_path.display()))(error));
        }
        self.state.lock().published.remove(target_path);
        Ok(())
    }

    async fn stats(&self, volume: &VolumeRef, path: &Path) -> Result<VolumeStats> {
        if !path.exists() {
            return Err(Error::not_found("volume", &volume.id));
        }
        let entries = std::fs::read_dir(path).map_err(Error::io(format!("read {}", path.display())))?;
        let sizes: Vec<u64> =
            entries.flatten().map(|entry| entry.metadata().map_or(0, |meta| meta.len())).collect();
        let used_bytes = sizes.iter().sum();
        let inodes_used = sizes.len() as u64;
        Ok(VolumeStats { capacity_bytes: CAPACITY, used_bytes, inodes: 1 << 16, inodes_used })
    }
}
