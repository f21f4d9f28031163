//! The storage plugin interface, for volumes provided by a driver.

use std::path::PathBuf;

use async_trait::async_trait;

use super::PodRef;
use crate::{Error, ExpandVolume, NodeInfo, Result, VolumeOptions, VolumeRef};

/// Mounts volumes on the node, with the semantics of CSI v1's `Node` service. A pod uses the plugin through a
/// PersistentVolume whose `spec.csi.driver` is the plugin's name.
///
/// A plugin that is passed to the kubelet needs no CSIDriver object, except for inline volumes. Without one, the
/// kubelet does not wait for its volumes to be attached.
///
/// # Rules
/// - **Order.** A volume gets `stage` once per node, `publish` once per pod, `unpublish` once per pod, and
///   `unstage` after the last `unpublish`. Calls for different volumes are concurrent.
/// - **Every call is idempotent**, because a restarted kubelet repeats it, as it does after an error or a dropped
///   future. `unpublish` and `unstage` succeed when there is nothing to undo.
/// - **Data is kept.** None of the calls changes a volume's files, and all pods of a node see the same ones.
/// - **Errors** appear in the pod's events, and the kubelet retries with backoff.
///
/// `kube_node::testing::storage_checks` tests these rules, and the [capabilities](StorageCapabilities) that a
/// plugin claims.
///
/// # Example
/// A driver whose volumes are directories, published as symlinks:
///
/// ```
/// # mod kube_node { pub use kube_node_seam as seam; }
/// use std::io::ErrorKind;
/// use std::path::{Path, PathBuf};
///
/// use kube_node::seam::*;
///
/// struct Directories(PathBuf);
///
/// #[async_trait]
/// impl StoragePlugin for Directories {
///     fn name(&self) -> &str {
///         "directories.example.com"
///     }
///
///     async fn publish(&self, request: &PublishVolume) -> Result<()> {
///         let id = &request.volume.id;
///         if id.is_empty() || id.contains(['/', '.']) {
///             return Err(Error::Invalid(format!("{id:?} is not a volume's name")));
///         }
///
///         let dir = self.0.join(id);
///         tokio::fs::create_dir_all(&dir).await.map_err(Error::io("create the volume"))?;
///         match tokio::fs::symlink(dir, &request.target_path).await {
///             Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
///             result => result.map_err(Error::io("link the volume")),
///         }
///     }
///
///     async fn unpublish(&self, _: &VolumeRef, target_path: &Path) -> Result<()> {
///         match tokio::fs::remove_file(target_path).await {
///             Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
///             result => result.map_err(Error::io("unlink the volume")),
///         }
///     }
///
///     async fn stats(&self, _: &VolumeRef, _: &Path) -> Result<VolumeStats> {
///         Err(Error::Unsupported("volume usage"))
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let dir = std::env::temp_dir().join(format!("kube-node-doc-directories-{}", std::process::id()));
/// let plugin = Directories(dir.join("volumes"));
/// let volume = VolumeRef { id: "data".into(), ..Default::default() };
/// let request = PublishVolume { volume, target_path: dir.join("mount"), ..Default::default() };
/// plugin.publish(&request).await?;
/// assert!(request.target_path.is_dir());
///
/// plugin.unpublish(&request.volume, &request.target_path).await?;
/// assert!(!request.target_path.exists());
/// # std::fs::remove_dir_all(dir)?;
/// # Ok(())
/// # }
/// ```
#[async_trait]
pub trait StoragePlugin: Send + Sync {
    /// Returns the driver name, as in `spec.csi.driver`.
    fn name(&self) -> &str;

    /// Returns the plugin's optional features, which never change. The default claims nothing.
    fn capabilities(&self) -> StorageCapabilities {
        StorageCapabilities::default()
    }

    /// Stages the volume on this node for all pods. Plugins without a staging step need not override this method.
    async fn stage(&self, request: &StageVolume) -> Result<()> {
        let _ = request;
        Ok(())
    }

    /// Unstages the volume from this node, undoing `stage`.
    async fn unstage(&self, volume: &VolumeRef, staging_path: &std::path::Path) -> Result<()> {
        let _ = (volume, staging_path);
        Ok(())
    }

    /// Publishes the volume at `target_path`, which the plugin creates.
    async fn publish(&self, request: &PublishVolume) -> Result<()>;

    /// Undoes `publish` and removes `target_path`.
    async fn unpublish(&self, volume: &VolumeRef, target_path: &std::path::Path) -> Result<()>;

    /// Returns the capacity and usage of the volume that is published at `path`, or `Unsupported`.
    async fn stats(&self, volume: &VolumeRef, path: &std::path::Path) -> Result<VolumeStats>;

    /// Expands a published volume and its file system to at least [`ExpandVolume::bytes`]. Idempotent, and
    /// never shrinks a volume. [`Error::Invalid`] marks the expansion as infeasible, so it is not retried.
    /// Called only if the plugin claims [`StorageCapabilities::expansion`].
    async fn expand(&self, request: &ExpandVolume) -> Result<()> {
        let _ = request;
        Err(Error::Unsupported("volume expansion"))
    }

    /// Returns this driver's entry for the node's CSINode. The default is the node name, with no topology and
    /// no volume limit.
    async fn node_info(&self) -> Result<NodeInfo> {
        Ok(NodeInfo::default())
    }
}

/// The optional features of a storage plugin. The default claims nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StorageCapabilities {
    /// `publish` gives [`PublishVolume::fs_group`] access to the volume, like a CSI driver with
    /// `VOLUME_MOUNT_GROUP`. Otherwise the kubelet changes the group of the files after `publish`, following the
    /// pod's `fsGroupChangePolicy`, but only until one of the pod's containers has started.
    pub fs_group: bool,
    /// `publish` makes the target path read-only if [`PublishVolume::read_only`] is set. The kubelet mounts such a
    /// volume read-only into containers in any case. A CSI server for a plugin without this refuses the request,
    /// because its clients rely on the driver.
    pub read_only: bool,
    /// [`VolumeOptions::block`] is supported. Otherwise a pod with a raw block volume does not start.
    pub block: bool,
    /// [`StoragePlugin::expand`] is implemented.
    pub expansion: bool,
}

/// The request for [`StoragePlugin::stage`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StageVolume {
    /// The volume to stage.
    pub volume: VolumeRef,
    /// The staging directory, which already exists.
    pub staging_path: PathBuf,
    /// The file system type; if empty, the plugin chooses.
    pub fs_type: String,
    /// Mount options.
    pub mount_flags: Vec<String>,
    /// The `fsGroup` of the pod that triggered the staging.
    pub fs_group: Option<i64>,
    /// Access mode, volume mode, publish context and the secrets of `nodeStageSecretRef`.
    pub options: VolumeOptions,
}

/// The request for [`StoragePlugin::publish`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PublishVolume {
    /// The volume to publish.
    pub volume: VolumeRef,
    /// The path where the volume was staged.
    pub staging_path: PathBuf,
    /// The path to publish the volume at for the pod; its parent directory exists.
    pub target_path: PathBuf,
    /// Whether to publish the volume read-only, for a plugin that claims [`StorageCapabilities::read_only`].
    pub read_only: bool,
    /// The file system type; if empty, the plugin chooses.
    pub fs_type: String,
    /// Mount options.
    pub mount_flags: Vec<String>,
    /// The pod that uses the volume.
    pub pod: PodRef,
    /// The pod's `fsGroup`, for a plugin that claims [`StorageCapabilities::fs_group`].
    pub fs_group: Option<i64>,
    /// Access mode, volume mode, publish context and the secrets of `nodePublishSecretRef`.
    pub options: VolumeOptions,
}

/// The capacity and usage of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct VolumeStats {
    /// Total capacity in bytes.
    pub capacity_bytes: u64,
    /// The number of bytes used on the volume.
    pub used_bytes: u64,
    /// Total number of inodes.
    pub inodes: u64,
    /// The number of inodes used on the volume.
    pub inodes_used: u64,
}
