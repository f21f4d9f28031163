//! Values of the storage seam beyond staging and publishing, and the seam of provisioning.

use std::{collections::BTreeMap, fmt, path::PathBuf};

use async_trait::async_trait;

use crate::{Result, VolumeRef};

/// Creates and deletes the volumes of a [`StoragePlugin`](crate::StoragePlugin), with the semantics of CSI v1's `Controller` service. A
/// volume's name is its ID. All methods are idempotent.
#[async_trait]
pub trait VolumeProvisioner: Send + Sync {
    /// Creates a volume unless it exists, and returns its capacity as [`capacity`](Self::capacity) does.
    /// [`Error::Conflict`](crate::Error::Conflict): one of that name exists and does not meet the request.
    async fn create(&self, volume: &NewVolume) -> Result<u64>;

    /// Deletes a volume with its data; that there is none is success. [`Error::Conflict`](crate::Error::Conflict): it is in use.
    async fn delete(&self, name: &str) -> Result<()>;

    /// A volume's size in bytes, 0 if it has no limit. [`Error::NotFound`](crate::Error::NotFound): there is no such volume.
    async fn capacity(&self, name: &str) -> Result<u64>;
}

/// See [`VolumeProvisioner::create`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct NewVolume {
    /// Its name, the same for every attempt.
    pub name: String,
    /// The least size; 0 asks for none.
    pub bytes: u64,
    /// Whether it is a raw block device.
    pub block: bool,
    /// File system; empty lets the provisioner choose.
    pub fs_type: String,
    /// The `parameters` of its StorageClass.
    pub parameters: BTreeMap<String, String>,
}

impl NewVolume {
    /// A file system volume of at least this size.
    pub fn new(name: impl Into<String>, bytes: u64) -> Self {
        Self { name: name.into(), bytes, ..Self::default() }
    }
}

/// The access mode of a PersistentVolume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum AccessMode {
    /// Pods of one node.
    #[default]
    ReadWriteOnce,
    /// One pod; the kubelet enforces that.
    ReadWriteOncePod,
    /// Readers on any node.
    ReadOnlyMany,
    /// Writers on any node.
    ReadWriteMany,
}

/// What staging, publishing and expanding a volume have in common.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct VolumeOptions {
    /// The first of the volume's access modes.
    pub access_mode: AccessMode,
    /// `volumeMode: Block`: the target path becomes a block device, not a directory.
    pub block: bool,
    /// What the attacher has returned: `status.attachmentMetadata` of the VolumeAttachment.
    pub publish_context: BTreeMap<String, String>,
    /// The data of the Secret that the volume names for this call.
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

/// See [`StoragePlugin::expand`](crate::StoragePlugin::expand).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct ExpandVolume {
    /// Which volume.
    pub volume: VolumeRef,
    /// Where it is published.
    pub path: PathBuf,
    /// Where it is staged.
    pub staging_path: PathBuf,
    /// The least size.
    pub bytes: u64,
    /// Its file system, if the volume names one.
    pub fs_type: String,
    /// Access mode, volume mode and the secrets of `nodeExpandSecretRef`.
    pub options: VolumeOptions,
}

/// A node as a driver sees it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct NodeInfo {
    /// The driver's ID of the node; empty for the node's name.
    pub id: String,
    /// How many of its volumes the node can have.
    pub max_volumes: Option<u32>,
    /// Labels for the Node that say where it is.
    pub topology: BTreeMap<String, String>,
}
