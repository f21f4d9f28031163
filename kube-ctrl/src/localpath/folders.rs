//! Where the folders of volumes are.

use async_trait::async_trait;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fmt::Debug;

/// The directories that back local-path volumes, by volume name.
///
/// Both methods must be idempotent: they may be called again after success or failure. An error is a message for the
/// user.
#[async_trait]
pub trait Folders: Debug + Send + Sync + 'static {
    /// Creates an empty, world-writable directory unless it exists, and returns its path on the node.
    async fn make(&self, volume: &str) -> Result<String, String>;

    /// Removes a directory and its contents without following symlinks. Succeeds if there is none.
    async fn remove(&self, volume: &str) -> Result<(), String>;
}

/// In-memory [`Folders`], for simulated nodes and tests.
#[derive(Debug, Default)]
pub struct MemoryFolders {
    known: Mutex<BTreeSet<String>>,
}

impl MemoryFolders {
    /// The volumes that have a directory.
    pub fn volumes(&self) -> Vec<String> {
        self.known.lock().iter().cloned().collect()
    }
}

#[async_trait]
impl Folders for MemoryFolders {
    async fn make(&self, volume: &str) -> Result<String, String> {
        self.known.lock().insert(volume.to_owned());
        Ok(format!("/simulated/{volume}"))
    }

    async fn remove(&self, volume: &str) -> Result<(), String> {
        self.known.lock().remove(volume);
        Ok(())
    }
}
