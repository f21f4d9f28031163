//! The ResourceClaims prepared on this node, in memory and on disk.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use parking_lot::Mutex;

use super::checkpoint::{self, Entry};
use crate::{Error, Result, volumes::blocking};

/// The file's name in the kubelet's folder.
const FILE: &str = "dra_manager_state";

/// Namespace and name of a claim.
pub(super) type Key = (String, String);
pub(super) type Entries = BTreeMap<Key, Entry>;

impl Entry {
    pub(super) fn key(&self) -> Key {
        (self.namespace.clone(), self.name.clone())
    }
}

/// The claims that were prepared, or were to be.
#[derive(Debug)]
pub(super) struct Book {
    path: PathBuf,
    entries: Mutex<Entries>,
    /// Held from a change's beginning until it is on disk.
    changing: tokio::sync::Mutex<()>,
}

impl Book {
    /// That of a kubelet's folder `root`. Fails with `Invalid` when it makes no sense.
    pub(super) fn open(root: &Path) -> Result<Self> {
        let path = root.join(FILE);
        let entries = checkpoint::read(&path)?.into_iter().map(|entry| (entry.key(), entry)).collect();
        Ok(Self { path, entries: Mutex::new(entries), changing: tokio::sync::Mutex::default() })
    }

    pub(super) fn look<T>(&self, look: impl FnOnce(&Entries) -> T) -> T {
        look(&self.entries.lock())
    }

    /// Changes the entries, here and on disk, or neither.
    pub(super) async fn change<T>(&self, change: impl FnOnce(&mut Entries) -> Result<T>) -> Result<T> {
        let _turn = self.changing.lock().await;
        let mut entries = self.look(Clone::clone);
        let result = change(&mut entries)?;
        if self.look(|known| *known != entries) {
            let (path, written) = (self.path.clone(), entries.clone());
            let saved = blocking(move || checkpoint::write(&path, written.values())).await;
            saved.map_err(|error| Error::Failed(format!("checkpoint ResourceClaim state: {error}")))?;
            *self.entries.lock() = entries;
        }
        Ok(result)
    }
}
