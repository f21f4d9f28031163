//! Adapts a CSI driver to the `StoragePlugin` trait.

use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use prost::Message;
use tonic::{Code, Status};

use super::capability;
use super::messages::{self as m, Empty, MountVolume, NodeCapability, UsageUnit, VolumeCapability};
use crate::{
    Error, Result,
    host::{blocking::blocking, files::is_same_file, rpc::PluginConnection},
    seam::{
        ExpandVolume, NodeInfo, PublishVolume, StageVolume, StorageCapabilities, StoragePlugin,
        VolumeOptions, VolumeRef, VolumeStats,
    },
};

/// The timeout for each CSI call, the same as upstream.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A client for the `Node` service of a CSI v1 driver. Each call opens its own connection, so the driver may
/// restart at any time.
#[derive(Debug, Clone)]
pub struct CsiPlugin {
    socket: PathBuf,
    name: String,
    capabilities: Vec<NodeCapability>,
    root_alias: Option<RootAlias>,
}

/// The two paths of the kubelet's root directory, for a driver that sees it under another path.
#[derive(Debug, Clone)]
struct RootAlias {
    kubelet_side: PathBuf,
    driver_side: PathBuf,
}

impl CsiPlugin {
    /// Connects to the CSI driver at `socket`, and queries its name and capabilities.
    ///
    /// # Errors
    /// Returns [`Error::Unavailable`] if the driver is unreachable, and otherwise the driver's own error.
    pub async fn connect(socket: impl Into<PathBuf>) -> Result<Self> {
        let mut plugin = Self::connect_registered(String::new(), socket.into()).await?;
        let info: m::PluginInfo = plugin.rpc("/csi.v1.Identity/GetPluginInfo", Empty {}).await?;
        plugin.name = info.name;
        Ok(plugin)
    }

    /// Connects to a driver that has registered under `name`, and queries its capabilities.
    pub(crate) async fn connect_registered(name: String, socket: PathBuf) -> Result<Self> {
        let plugin = Self { socket, name, capabilities: Vec::new(), root_alias: None };
        let all: m::CapabilitiesResponse = plugin.rpc("/csi.v1.Node/NodeGetCapabilities", Empty {}).await?;

        // The capabilities that this client has no use for are left out.
        let capabilities = all
            .capabilities
            .into_iter()
            .filter_map(|capability| NodeCapability::try_from(capability.kind?.value).ok())
            .collect();
        Ok(Self { capabilities, ..plugin })
    }

    /// Detects the path under which the driver sees the kubelet's `root` directory. A driver in a pod uses
    /// the path from its manifest, which may be a bind mount of `root`; its socket path reveals that alias.
    pub(crate) fn with_root_alias(self, root: &Path) -> Self {
        let alias = self.socket.ancestors().find(|dir| is_same_file(dir, root)).filter(|dir| *dir != root);
        let root_alias =
            alias.map(|alias| RootAlias { kubelet_side: root.to_owned(), driver_side: alias.to_owned() });
        Self { root_alias, ..self }
    }

    /// Translates a path of the kubelet to the one under which the driver sees it.
    fn driver_path(&self, path: &Path) -> String {
        if let Some(alias) = &self.root_alias
            && let Ok(relative) = path.strip_prefix(&alias.kubelet_side)
        {
            return alias.driver_side.join(relative).to_string_lossy().into_owned();
        }
        path.to_string_lossy().into_owned()
    }

    /// Returns the `staging_target_path` of a request, which is left empty for a driver that does not stage.
    fn staging_path(&self, path: &Path) -> String {
        if self.has_capability(NodeCapability::StageUnstageVolume) {
            self.driver_path(path)
        } else {
            String::new()
        }
    }

    fn has_capability(&self, capability: NodeCapability) -> bool {
        self.capabilities.contains(&capability)
    }

    fn volume_capability(
        &self,
        options: &VolumeOptions,
        fs_type: &str,
        flags: &[String],
        group: Option<i64>,
    ) -> Option<VolumeCapability> {
        let volume_mount_group = match group {
            Some(id) if self.has_capability(NodeCapability::VolumeMountGroup) => id.to_string(),
            _ => String::new(),
        };
        let mount =
            MountVolume { fs_type: fs_type.to_owned(), mount_flags: flags.to_vec(), volume_mount_group };
        Some(capability::encode(options, mount, self.has_capability(NodeCapability::SingleNodeMultiWriter)))
    }

    async fn call_raw<A: Message + Default + 'static>(
        &self,
        method: &'static str,
        request: impl Message + 'static,
    ) -> Result<A, Status> {
        let call = async {
            let (link, _connection) =
                PluginConnection::connect(&self.socket).await.map_err(capability::status_from_error)?;
            link.call(method, request).await
        };
        let response = tokio::time::timeout(TIMEOUT, call).await;
        response.map_err(|_| Status::deadline_exceeded("context deadline exceeded"))?
    }

    async fn rpc<A: Message + Default + 'static>(
        &self,
        method: &'static str,
        request: impl Message + 'static,
    ) -> Result<A> {
        self.call_raw(method, request).await.map_err(|status| capability::error_from_status(&status))
    }

    /// Calls `NodeUnstageVolume` or `NodeUnpublishVolume`, treating `NotFound` as success. That is safe
    /// because the kubelet never removes a directory that contains a mount.
    async fn tear_down(&self, method: &'static str, volume: &VolumeRef, path: &Path) -> Result<()> {
        let request = m::VolumePathRequest { volume_id: volume.id.clone(), path: self.driver_path(path) };
        match self.call_raw::<Empty>(method, request).await {
            Err(status) if status.code() != Code::NotFound => Err(capability::error_from_status(&status)),
            _ => Ok(()),
        }
    }
}

#[async_trait]
impl StoragePlugin for CsiPlugin {
    fn name(&self) -> &str {
        &self.name
    }

    fn capabilities(&self) -> StorageCapabilities {
        StorageCapabilities {
            fs_group: self.has_capability(NodeCapability::VolumeMountGroup),
            expansion: self.has_capability(NodeCapability::ExpandVolume),
            // CSI has no flags for these: a driver refuses a request that it cannot honour.
            read_only: true,
            block: true,
        }
    }

    async fn stage(&self, request: &StageVolume) -> Result<()> {
        if !self.has_capability(NodeCapability::StageUnstageVolume) {
            return Ok(());
        }
        let StageVolume { volume, options, .. } = request;
        let stage = m::NodeStageVolumeRequest {
            volume_id: volume.id.clone(),
            publish_context: options.publish_context.clone(),
            staging_target_path: self.driver_path(&request.staging_path),
            capability: self.volume_capability(
                options,
                &request.fs_type,
                &request.mount_flags,
                request.fs_group,
            ),
            secrets: options.secrets.0.clone(),
            volume_context: volume.attributes.clone(),
        };
        self.rpc::<Empty>("/csi.v1.Node/NodeStageVolume", stage).await.map(drop)
    }

    async fn unstage(&self, volume: &VolumeRef, staging_path: &Path) -> Result<()> {
        if !self.has_capability(NodeCapability::StageUnstageVolume) {
            return Ok(());
        }
        self.tear_down("/csi.v1.Node/NodeUnstageVolume", volume, staging_path).await
    }

    async fn publish(&self, request: &PublishVolume) -> Result<()> {
        let PublishVolume { volume, options, .. } = request;
        let kubelet_side = request.target_path.clone();
        let driver_side = self.driver_path(&request.target_path);
        let publish = m::NodePublishVolumeRequest {
            volume_id: volume.id.clone(),
            publish_context: options.publish_context.clone(),
            staging_target_path: self.staging_path(&request.staging_path),
            target_path: driver_side.clone(),
            capability: self.volume_capability(
                options,
                &request.fs_type,
                &request.mount_flags,
                request.fs_group,
            ),
            readonly: request.read_only,
            secrets: options.secrets.0.clone(),
            volume_context: volume.attributes.clone(),
        };
        self.rpc::<Empty>("/csi.v1.Node/NodePublishVolume", publish).await?;
        blocking(move || check_mount_propagated(driver_side.as_ref(), &kubelet_side)).await
    }

    async fn unpublish(&self, volume: &VolumeRef, target_path: &Path) -> Result<()> {
        self.tear_down("/csi.v1.Node/NodeUnpublishVolume", volume, target_path).await
    }

    async fn stats(&self, volume: &VolumeRef, path: &Path) -> Result<VolumeStats> {
        if !self.has_capability(NodeCapability::GetVolumeStats) {
            return Err(Error::Unsupported("NodeGetVolumeStats"));
        }
        let request = m::VolumePathRequest { volume_id: volume.id.clone(), path: self.driver_path(path) };
        let stats: m::NodeGetVolumeStatsResponse =
            self.rpc("/csi.v1.Node/NodeGetVolumeStats", request).await?;

        let bytes = usage_in(&stats, UsageUnit::Bytes);
        let inodes = usage_in(&stats, UsageUnit::Inodes);
        Ok(VolumeStats {
            capacity_bytes: bytes.total.try_into().unwrap_or(0),
            used_bytes: bytes.used.try_into().unwrap_or(0),
            inodes: inodes.total.try_into().unwrap_or(0),
            inodes_used: inodes.used.try_into().unwrap_or(0),
        })
    }

    async fn expand(&self, request: &ExpandVolume) -> Result<()> {
        let required_bytes = request.bytes.try_into().unwrap_or(i64::MAX);
        let expand = m::NodeExpandVolumeRequest {
            volume_id: request.volume.id.clone(),
            volume_path: self.driver_path(&request.path),
            capacity_range: Some(m::CapacityRange { required_bytes, limit_bytes: 0 }),
            staging_target_path: self.staging_path(&request.staging_path),
            capability: self.volume_capability(
                &request.options,
                &request.fs_type,
                &request.mount_flags,
                None,
            ),
            secrets: request.options.secrets.0.clone(),
        };
        self.rpc::<Empty>("/csi.v1.Node/NodeExpandVolume", expand).await.map(drop)
    }

    async fn node_info(&self) -> Result<NodeInfo> {
        let response: m::NodeGetInfoResponse = self.rpc("/csi.v1.Node/NodeGetInfo", Empty {}).await?;
        let mut info = NodeInfo::default();
        info.id = response.node_id;
        info.topology = response.accessible_topology.unwrap_or_default().segments;
        let max_volumes = response.max_volumes_per_node.clamp(0, i32::MAX.into());
        info.max_volumes = u32::try_from(max_volumes).ok().filter(|max_volumes| *max_volumes > 0);
        Ok(info)
    }
}

/// Returns the usage in `unit`, which is zero if the driver does not report it.
fn usage_in(stats: &m::NodeGetVolumeStatsResponse, unit: UsageUnit) -> m::VolumeUsage {
    stats.usage.iter().find(|usage| usage.unit == i32::from(unit)).cloned().unwrap_or_default()
}

/// Checks that a mount made at the driver's path is visible at the kubelet's path. Otherwise the pod would
/// get the empty directory under the mount.
fn check_mount_propagated(driver_side: &Path, kubelet_side: &Path) -> Result<()> {
    if driver_side == kubelet_side || !driver_side.exists() || is_same_file(driver_side, kubelet_side) {
        return Ok(());
    }
    let driver_side = driver_side.display();
    let kubelet_side = kubelet_side.display();
    let reason = format!(
        "the mount at {driver_side} does not propagate to {kubelet_side}: both must be on a shared mount"
    );
    // A final error would claim that there is nothing to unpublish.
    Err(Error::Unavailable { what: "CSI volume", reason })
}
