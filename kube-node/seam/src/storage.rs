//! The storage plugin interface, for volumes provided by a driver.

use std::path::PathBuf;

use async_trait::async_trait;

use super::PodRef;
use crate::{Error, ExpandVolume, NodeInfo, Result, VolumeOptions, VolumeRef};

/// Mounts volumes on the node, with the semantics of CSI v1's `Node` service. The general rules are in [the
/// module's documentation](super).
///
/// The call order for a volume is: `stage` once per node, `publish` once per pod, `unpublish` once per pod,
/// and `unstage` after the last `unpublish`. All calls are idempotent.
///
/// A plugin that is passed to the kubelet needs no CSIDriver object. Without one, the kubelet does not wait for
/// its volumes to be attached.
///
/// # Example
/// A driver that gives each pod a scratch directory:
///
/// ```
/// use std::{io::ErrorKind, path::Path};
/// use kube_node_seam::*;
///
/// struct Scratch;
///
/// #[async_trait]
/// impl StoragePlugin for Scratch {
///     fn name(&self) -> &str {
///         "scratch.example.com"
///     }
///
///     fn applies_group(&self) -> bool {
///         false
///     }
///
///     async fn publish(&self, request: &PublishVolume) -> Result<()> {
///         tokio::fs::create_dir_all(&request.target_path).await.map_err(Error::io("create the volume"))
///     }
///
///     async fn unpublish(&self, _: &VolumeRef, target_path: &Path) -> Result<()> {
///         match tokio::fs::remove_dir_all(target_path).await {
///             Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
///             result => result.map_err(Error::io("remove the volume")),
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
/// # let target_path = std::env::temp_dir().join(format!("kube-node-doc-scratch-{}", std::process::id()));
/// let request = PublishVolume { target_path, ..Default::default() };
/// Scratch.publish(&request).await?;
/// assert!(request.target_path.is_dir());
///
/// Scratch.unpublish(&request.volume, &request.target_path).await?;
/// assert!(!request.target_path.exists());
/// # Ok(())
/// # }
/// ```
#[async_trait]
pub trait StoragePlugin: Send + Sync {
    /// Returns the driver name, as in `spec.csi.driver`.
    fn name(&self) -> &str;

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

    /// Returns whether [`publish`](Self::publish) applies [`PublishVolume::fs_group`] itself, like a CSI
    /// driver with the `VOLUME_MOUNT_GROUP` capability. If not, the kubelet changes the group ownership of
    /// the files after `publish` returns, following the pod's `fsGroupChangePolicy`, but only until one of
    /// the pod's containers has started.
    fn applies_group(&self) -> bool {
        true
    }

    /// Undoes `publish` and removes `target_path`.
    async fn unpublish(&self, volume: &VolumeRef, target_path: &std::path::Path) -> Result<()>;

    /// Returns the capacity and usage of the volume.
    async fn stats(&self, volume: &VolumeRef, path: &std::path::Path) -> Result<VolumeStats>;

    /// Returns whether the plugin supports [`VolumeOptions::block`]. The default is `false`, and the kubelet
    /// then rejects raw block volumes.
    fn supports_block(&self) -> bool {
        false
    }

    /// Returns whether [`expand`](Self::expand) is implemented. The default is `false`.
    fn supports_expansion(&self) -> bool {
        false
    }

    /// Expands a published volume and its file system to at least [`ExpandVolume::bytes`]. Idempotent, and
    /// never shrinks a volume. [`Error::Invalid`] marks the expansion as infeasible, so it is not retried.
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
    /// Whether to publish the volume read-only.
    pub read_only: bool,
    /// The file system type; if empty, the plugin chooses.
    pub fs_type: String,
    /// Mount options.
    pub mount_flags: Vec<String>,
    /// The pod that uses the volume.
    pub pod: PodRef,
    /// The pod's `fsGroup`, which must have access to the volume.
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
