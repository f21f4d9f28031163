//! Tracks the ResourceClaims prepared on this node, in memory and in a checkpoint file.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use parking_lot::Mutex;

use super::checkpoint::{self, ClaimInfo};
use crate::{Error, Result, host::blocking::blocking};

/// The name of the checkpoint file in the kubelet's root directory.
const CHECKPOINT_FILE: &str = "dra_manager_state";

/// Identifies a ResourceClaim.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct ClaimKey {
    pub(super) namespace: String,
    pub(super) name: String,
}

impl ClaimKey {
    pub(super) fn new(namespace: &str, name: &str) -> Self {
        Self { namespace: namespace.to_owned(), name: name.to_owned() }
    }
}

pub(super) type ClaimInfoMap = BTreeMap<ClaimKey, ClaimInfo>;

impl ClaimInfo {
    pub(super) fn key(&self) -> ClaimKey {
        ClaimKey::new(&self.namespace, &self.name)
    }
}

/// The ResourceClaims that are prepared or about to be prepared.
#[derive(Debug)]
pub(super) struct ClaimInfoCache {
    path: PathBuf,
    entries: Mutex<ClaimInfoMap>,
    /// Serializes updates; held until an update has been written to disk.
    update_lock: tokio::sync::Mutex<()>,
}

impl ClaimInfoCache {
    /// Loads the checkpoint from the kubelet's `root` directory. Fails with `Invalid` if it is corrupt.
    pub(super) fn open(root: &Path) -> Result<Self> {
        let path = root.join(CHECKPOINT_FILE);
        let entries = checkpoint::read(&path)?.into_iter().map(|entry| (entry.key(), entry)).collect();
        Ok(Self { path, entries: Mutex::new(entries), update_lock: tokio::sync::Mutex::default() })
    }

    pub(super) fn read<T>(&self, f: impl FnOnce(&ClaimInfoMap) -> T) -> T {
        f(&self.entries.lock())
    }

    /// Updates the entries atomically: both in memory and on disk, or not at all.
    pub(super) async fn update<T>(&self, f: impl FnOnce(&mut ClaimInfoMap) -> Result<T>) -> Result<T> {
        let _guard = self.update_lock.lock().await;
        let mut entries = self.read(Clone::clone);
        let result = f(&mut entries)?;
        if self.read(|current| *current != entries) {
            let path = self.path.clone();
            let written = entries.clone();
            let saved = blocking(move || checkpoint::write(&path, written.values())).await;
            saved.map_err(|error| Error::Failed(format!("checkpoint ResourceClaim state: {error}")))?;
            *self.entries.lock() = entries;
        }
        Ok(result)
    }
}
