//! The storage backend of local-path volumes.

use async_trait::async_trait;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fmt::Debug;

use super::VolumeRecord;

/// The directories that back local-path volumes, by volume name.
///
/// Creating and removing a directory must both be idempotent: they may be called again after success or
/// failure. An error is a message for the user.
///
/// # Example
/// A wrapper that keeps the data of deleted volumes. On a real node, delegate to `kube-node`'s `VolumeFolders`.
///
/// ```
/// use kube_ctrl::localpath::{MemoryFolders, ProvisionRequest, VolumeDirectories};
///
/// #[derive(Debug)]
/// struct KeepData<D>(D);
///
/// #[kube_ctrl::async_trait]
/// impl<D: VolumeDirectories> VolumeDirectories for KeepData<D> {
///     async fn provision(&self, request: &ProvisionRequest) -> Result<String, String> {
///         self.0.provision(request).await
///     }
///
///     async fn remove_from(&self, _node: &str, volume: &str) -> Result<(), String> {
///         tracing::info!(volume, "leaving the directory to the archiver");
///         Ok(())
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let directories = KeepData(MemoryFolders::default());
/// directories.provision(&ProvisionRequest::new("n1", "pvc-1")).await?;
/// directories.remove_from("n1", "pvc-1").await?;
/// assert_eq!(directories.0.volumes(), ["pvc-1"]);
/// # Ok(())
/// # }
/// ```
#[async_trait]
pub trait VolumeDirectories: Debug + Send + Sync + 'static {
    /// Creates a volume on its node unless it exists, and returns its path there. A volume without a size is an empty,
    /// world-writable directory. An implementation that cannot enforce [`ProvisionRequest::bytes`] must refuse a
    /// request that has it.
    async fn provision(&self, request: &ProvisionRequest) -> Result<String, String>;

    /// Removes a volume and its contents from a node, without following symlinks. Succeeds if there is none.
    async fn remove_from(&self, node: &str, volume: &str) -> Result<(), String>;

    /// Removes a volume, but keeps its data and `record` for a while, so that the deletion can be undone. Succeeds if
    /// there is none. A backend without a trash leaves this to [`remove_from`](Self::remove_from), which is the default.
    async fn move_to_trash(&self, node: &str, volume: &str, _record: &VolumeRecord) -> Result<(), String> {
        self.remove_from(node, volume).await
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

impl ProvisionRequest {
    /// Creates the request for a plain directory.
    pub fn new(node: impl Into<String>, volume: impl Into<String>) -> Self {
        Self { node: node.into(), volume: volume.into(), ..Self::default() }
    }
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
    async fn provision(&self, request: &ProvisionRequest) -> Result<String, String> {
        self.volume_names.lock().insert(request.volume.clone());
        Ok(format!("/simulated/{}", request.volume))
    }

    async fn remove_from(&self, _node: &str, volume: &str) -> Result<(), String> {
        self.volume_names.lock().remove(volume);
        Ok(())
    }
}
