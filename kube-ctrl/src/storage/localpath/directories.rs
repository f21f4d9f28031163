//! The storage backend of local-path volumes.

use async_trait::async_trait;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fmt::Debug;

/// The directories that back local-path volumes, by volume name.
///
/// Creating and removing a directory must both be idempotent: they may be called again after success or
/// failure. An error is a message for the user.
///
/// # Example
/// A wrapper that keeps the data of deleted volumes. On a real node, delegate to `kube-node`'s `VolumeFolders`.
///
/// ```
/// use kube_ctrl::localpath::{MemoryFolders, VolumeDirectories};
///
/// #[derive(Debug)]
/// struct KeepData<D>(D);
///
/// #[kube_ctrl::async_trait]
/// impl<D: VolumeDirectories> VolumeDirectories for KeepData<D> {
///     async fn make(&self, volume: &str) -> Result<String, String> {
///         self.0.make(volume).await
///     }
///
///     async fn remove(&self, volume: &str) -> Result<(), String> {
///         tracing::info!(volume, "leaving the directory to the archiver");
///         Ok(())
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let directories = KeepData(MemoryFolders::default());
/// directories.make("pvc-1").await?;
/// directories.remove_from("n1", "pvc-1").await?;
/// assert_eq!(directories.0.volumes(), ["pvc-1"]);
/// # Ok(())
/// # }
/// ```
#[async_trait]
pub trait VolumeDirectories: Debug + Send + Sync + 'static {
    /// Creates an empty, world-writable directory unless it exists, and returns its path on the node.
    async fn make(&self, volume: &str) -> Result<String, String>;

    /// Removes a directory and its contents without following symlinks. Succeeds if there is none.
    async fn remove(&self, volume: &str) -> Result<(), String>;

    /// Creates a volume on a node unless it exists, and returns its path there. This is the method that the provisioner calls; by default
    /// it refuses a volume with a size, and delegates to [`VolumeDirectories::make`].
    async fn provision(&self, request: &ProvisionRequest) -> Result<String, String> {
        match request.bytes {
            Some(_) => Err("this node does not support sized volumes".to_owned()),
            None => self.make(&request.volume).await,
        }
    }

    /// Removes a volume from a node. This is the method that the provisioner calls; by default it delegates to [`VolumeDirectories::remove`].
    async fn remove_from(&self, _node: &str, volume: &str) -> Result<(), String> {
        self.remove(volume).await
    }
}

/// A volume to create.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProvisionRequest {
    /// The PV's name.
    pub volume: String,
    /// The node that the scheduler has selected.
    pub node: String,
    /// The size to enforce, in bytes; `None` for a plain directory.
    pub bytes: Option<u64>,
    /// Whether the volume is a raw block device, which always has a size.
    pub block: bool,
    /// The file system type of a volume with an enforced size; empty for the default.
    pub fs_type: String,
}

/// In-memory [`VolumeDirectories`], for simulated nodes and tests.
#[derive(Debug, Default)]
pub struct MemoryFolders {
    volume_names: Mutex<BTreeSet<String>>,
}

impl MemoryFolders {
    /// Returns the names of the volumes that have a directory.
    pub fn volumes(&self) -> Vec<String> {
        self.volume_names.lock().iter().cloned().collect()
    }
}

#[async_trait]
impl VolumeDirectories for MemoryFolders {
    async fn make(&self, volume: &str) -> Result<String, String> {
        self.volume_names.lock().insert(volume.to_owned());
        Ok(format!("/simulated/{volume}"))
    }

    async fn provision(&self, request: &ProvisionRequest) -> Result<String, String> {
        self.make(&request.volume).await
    }

    async fn remove(&self, volume: &str) -> Result<(), String> {
        self.volume_names.lock().remove(volume);
        Ok(())
    }
}
