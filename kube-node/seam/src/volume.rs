//! The volume provisioner interface, and types for volume options, expansion and node information.

use std::{collections::BTreeMap, fmt, path::PathBuf};

use async_trait::async_trait;

use crate::{Result, VolumeRef};

/// Creates and deletes the volumes of a [`StoragePlugin`](crate::StoragePlugin), with the semantics of CSI v1's `Controller` service. A
/// volume's name is its ID. All methods are idempotent.
///
/// # Example
/// ```
/// use kube_node_seam::{Error, NewVolume, Result, VolumeProvisioner, async_trait};
/// # use std::collections::BTreeMap;
/// # use tokio::sync::Mutex;
///
/// #[derive(Default)]
/// struct Pool(Mutex<BTreeMap<String, u64>>);
///
/// #[async_trait]
/// impl VolumeProvisioner for Pool {
///     async fn create(&self, volume: &NewVolume) -> Result<u64> {
///         let bytes = *self.0.lock().await.entry(volume.name.clone()).or_insert(volume.bytes);
///         if bytes < volume.bytes {
///             return Err(Error::Conflict(format!("{} exists and is too small", volume.name)));
///         }
///         Ok(bytes)
///     }
///
///     async fn delete(&self, name: &str) -> Result<()> {
///         self.0.lock().await.remove(name);
///         Ok(())
///     }
///
///     async fn capacity(&self, name: &str) -> Result<u64> {
///         self.0.lock().await.get(name).copied().ok_or_else(|| Error::not_found("volume", name))
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let pool = Pool::default();
/// assert_eq!(pool.create(&NewVolume::new("data", 1 << 30)).await?, 1 << 30);
/// assert!(matches!(pool.create(&NewVolume::new("data", 2 << 30)).await, Err(Error::Conflict(_))));
/// # Ok(())
/// # }
/// ```
#[async_trait]
pub trait VolumeProvisioner: Send + Sync {
    /// Creates a volume if it does not exist, and returns its capacity like [`capacity`](Self::capacity).
    /// Fails with [`Error::Conflict`](crate::Error::Conflict) if a volume with that name exists but does not
    /// satisfy the request.
    async fn create(&self, volume: &NewVolume) -> Result<u64>;

    /// Deletes a volume and its data; succeeds if the volume does not exist. Fails with
    /// [`Error::Conflict`](crate::Error::Conflict) if the volume is in use.
    async fn delete(&self, name: &str) -> Result<()>;

    /// Returns a volume's size in bytes, or 0 if it is unlimited. Fails with
    /// [`Error::NotFound`](crate::Error::NotFound) if the volume does not exist.
    async fn capacity(&self, name: &str) -> Result<u64>;
}

/// The request for [`VolumeProvisioner::create`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct NewVolume {
    /// The volume name, which stays the same across retries.
    pub name: String,
    /// The minimum size in bytes; 0 means no minimum.
    pub bytes: u64,
    /// Whether the volume is a raw block device.
    pub block: bool,
    /// The file system type; if empty, the provisioner chooses.
    pub fs_type: String,
    /// The `parameters` of the volume's StorageClass.
    pub parameters: BTreeMap<String, String>,
}

impl NewVolume {
    /// Creates a request for a file system volume of at least `bytes` bytes.
    pub fn new(name: impl Into<String>, bytes: u64) -> Self {
        Self { name: name.into(), bytes, ..Self::default() }
    }
}

/// The access mode of a PersistentVolume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum AccessMode {
    /// Read-write access for pods on a single node.
    #[default]
    ReadWriteOnce,
    /// Read-write access for a single pod, enforced by the kubelet.
    ReadWriteOncePod,
    /// Read-only access from many nodes.
    ReadOnlyMany,
    /// Read-write access from many nodes.
    ReadWriteMany,
}

/// Options shared by stage, publish and expand requests.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct VolumeOptions {
    /// The first of the volume's access modes.
    pub access_mode: AccessMode,
    /// Whether the volume has `volumeMode: Block`, which makes the target path a block device instead of a
    /// directory.
    pub block: bool,
    /// The publish context from the attacher: the VolumeAttachment's `status.attachmentMetadata`.
    pub publish_context: BTreeMap<String, String>,
    /// The data of the Secret that the volume references for this operation.
    pub secrets: Secrets,
}

/// Credentials by key. `Debug` shows the keys only.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Secrets(pub BTreeMap<String, String>);

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// The request for [`StoragePlugin::expand`](crate::StoragePlugin::expand).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct ExpandVolume {
    /// The volume to expand.
    pub volume: VolumeRef,
    /// The path where the volume is published.
    pub path: PathBuf,
    /// The path where the volume is staged.
    pub staging_path: PathBuf,
    /// The minimum new size in bytes.
    pub bytes: u64,
    /// The file system type, if the volume specifies one.
    pub fs_type: String,
    /// The mount options that the volume is published with.
    pub mount_flags: Vec<String>,
    /// Access mode, volume mode and the secrets of `nodeExpandSecretRef`.
    pub options: VolumeOptions,
}

/// A storage driver's information about a node, as published in the CSINode.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct NodeInfo {
    /// The driver's ID for the node; if empty, the node name is used.
    pub id: String,
    /// The maximum number of this driver's volumes on the node.
    pub max_volumes: Option<u32>,
    /// Topology labels to set on the Node.
    pub topology: BTreeMap<String, String>,
}
