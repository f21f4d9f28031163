//! A CSI driver as a storage plugin.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use prost::Message;
use tonic::{Code, Status};

use super::capability;
use super::messages::{self as m, Empty, MountVolume, VolumeCapability};
use crate::rpc::Link;
use crate::seam::{
    ExpandVolume, NodeInfo, PublishVolume, StageVolume, StoragePlugin, VolumeOptions, VolumeRef, VolumeStats,
};
use crate::volumes::blocking;
use crate::{Error, Result};

/// How long a call may take; upstream's.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The `Node` service of a CSI v1 driver. Each call has its own connection, so the driver may restart at any time.
#[derive(Debug, Clone)]
pub struct CsiPlugin {
    socket: PathBuf,
    name: String,
    capabilities: Vec<i32>,
    /// The kubelet's root directory, and the driver's name for it.
    alias: Option<(PathBuf, PathBuf)>,
}

impl CsiPlugin {
    /// Asks the driver on a socket for its name and capabilities.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if nobody answers; otherwise the driver's own.
    pub async fn connect(socket: impl Into<PathBuf>) -> Result<Self> {
        let mut plugin = Self::named(String::new(), socket.into()).await?;
        let info: m::PluginInfo = plugin.ask("/csi.v1.Identity/GetPluginInfo", Empty {}).await?;
        plugin.name = info.name;
        Ok(plugin)
    }

    /// A driver that has registered under this name.
    pub(crate) async fn named(name: String, socket: PathBuf) -> Result<Self> {
        let plugin = Self { socket, name, capabilities: Vec::new(), alias: None };
        let all: m::Capabilities = plugin.ask("/csi.v1.Node/NodeGetCapabilities", Empty {}).await?;
        let capabilities = all.capabilities.into_iter().filter_map(|one| Some(one.kind?.value)).collect();
        Ok(Self { capabilities, ..plugin })
    }

    /// A driver in a pod knows the kubelet's root directory by the name that its manifest gives, which may be a bind mount of
    /// `root`: the path of its socket tells which.
    pub(crate) fn below(self, root: &Path) -> Self {
        let alias =
            self.socket.ancestors().find(|folder| is_same(folder, root)).filter(|folder| *folder != root);
        Self { alias: alias.map(|alias| (root.to_owned(), alias.to_owned())), ..self }
    }

    fn path(&self, path: &Path) -> String {
        let aliased =
            self.alias.as_ref().and_then(|(root, alias)| Some(alias.join(path.strip_prefix(root).ok()?)));
        aliased.as_deref().unwrap_or(path).to_string_lossy().into_owned()
    }

    fn staging_path(&self, path: &Path) -> String {
        if self.has(m::STAGE_UNSTAGE_VOLUME) { self.path(path) } else { String::new() }
    }

    fn has(&self, capability: i32) -> bool {
        self.capabilities.contains(&capability)
    }

    fn capability(
        &self,
        options: &VolumeOptions,
        fs_type: &str,
        flags: &[String],
        group: Option<i64>,
    ) -> Option<VolumeCapability> {
        let volume_mount_group =
            group.filter(|_| self.applies_group()).map(|id| id.to_string()).unwrap_or_default();
        let mount =
            MountVolume { fs_type: fs_type.to_owned(), mount_flags: flags.to_vec(), volume_mount_group };
        Some(capability::encode(options, mount, self.has(m::SINGLE_NODE_MULTI_WRITER)))
    }

    async fn call<A: Message + Default + 'static>(
        &self,
        method: &'static str,
        request: impl Message + 'static,
    ) -> Result<A, Status> {
        let call = async {
            let (link, _connection) = Link::open(&self.socket).await.map_err(capability::status)?;
            link.call(method, request).await
        };
        let answer = tokio::time::timeout(TIMEOUT, call).await;
        answer.map_err(|_| Status::deadline_exceeded("context deadline exceeded"))?
    }

    async fn ask<A: Message + Default + 'static>(
        &self,
        method: &'static str,
        request: impl Message + 'static,
    ) -> Result<A> {
        self.call(method, request).await.map_err(|status| capability::error(&status))
    }

    /// A volume that the driver does not know has nothing to undo. The kubelet still removes no directory with a mount in it.
    async fn undo(&self, method: &'static str, volume: &VolumeRef, path: &Path) -> Result<()> {
        match self
            .call::<Empty>(method, m::VolumeAt { volume_id: volume.id.clone(), path: self.path(path) })
            .await
        {
            Err(status) if status.code() != Code::NotFound => Err(capability::error(&status)),
            _ => Ok(()),
        }
    }
}

#[async_trait]
impl StoragePlugin for CsiPlugin {
    fn name(&self) -> &str {
        &self.name
    }

    async fn stage(&self, request: &StageVolume) -> Result<()> {
        if !self.has(m::STAGE_UNSTAGE_VOLUME) {
            return Ok(());
        }
        let StageVolume { volume, options, .. } = request;
        let stage = m::Stage {
            volume_id: volume.id.clone(),
            publish_context: options.publish_context.clone(),
            staging_target_path: self.path(&request.staging_path),
            capability: self.capability(options, &request.fs_type, &request.mount_flags, request.fs_group),
            secrets: options.secrets.0.clone(),
            volume_context: volume.attributes.clone(),
        };
        self.ask::<Empty>("/csi.v1.Node/NodeStageVolume", stage).await.map(drop)
    }

    async fn unstage(&self, volume: &VolumeRef, staging_path: &Path) -> Result<()> {
        if !self.has(m::STAGE_UNSTAGE_VOLUME) {
            return Ok(());
        }
        self.undo("/csi.v1.Node/NodeUnstageVolume", volume, staging_path).await
    }

    async fn publish(&self, request: &PublishVolume) -> Result<()> {
        let PublishVolume { volume, options, .. } = request;
        let (ours, theirs) = (request.target_path.clone(), self.path(&request.target_path));
        let publish = m::Publish {
            volume_id: volume.id.clone(),
            publish_context: options.publish_context.clone(),
            staging_target_path: self.staging_path(&request.staging_path),
            target_path: theirs.clone(),
            capability: self.capability(options, &request.fs_type, &request.mount_flags, request.fs_group),
            readonly: request.read_only,
            secrets: options.secrets.0.clone(),
            volume_context: volume.attributes.clone(),
        };
        self.ask::<Empty>("/csi.v1.Node/NodePublishVolume", publish).await?;
        blocking(move || propagated(theirs.as_ref(), &ours)).await
    }

    fn applies_group(&self) -> bool {
        self.has(m::VOLUME_MOUNT_GROUP)
    }

    async fn unpublish(&self, volume: &VolumeRef, target_path: &Path) -> Result<()> {
        self.undo("/csi.v1.Node/NodeUnpublishVolume", volume, target_path).await
    }

    async fn stats(&self, volume: &VolumeRef, path: &Path) -> Result<VolumeStats> {
        if !self.has(m::GET_VOLUME_STATS) {
            return Err(Error::Unsupported("NodeGetVolumeStats"));
        }
        let request = m::VolumeAt { volume_id: volume.id.clone(), path: self.path(path) };
        let stats: m::Stats = self.ask("/csi.v1.Node/NodeGetVolumeStats", request).await?;
        let [[capacity_bytes, used_bytes], [inodes, inodes_used]] = [m::BYTES, m::INODES].map(|unit| {
            let usage = stats.usage.iter().find(|usage| usage.unit == unit).cloned().unwrap_or_default();
            [usage.total, usage.used].map(|amount| amount.try_into().unwrap_or(0))
        });
        Ok(VolumeStats { capacity_bytes, used_bytes, inodes, inodes_used })
    }

    fn supports_block(&self) -> bool {
        true
    }

    fn supports_expansion(&self) -> bool {
        self.has(m::EXPAND_VOLUME)
    }

    async fn expand(&self, request: &ExpandVolume) -> Result<()> {
        let required_bytes = request.bytes.try_into().unwrap_or(i64::MAX);
        let expand = m::Expand {
            volume_id: request.volume.id.clone(),
            volume_path: self.path(&request.path),
            capacity_range: Some(m::CapacityRange { required_bytes, limit_bytes: 0 }),
            staging_target_path: self.staging_path(&request.staging_path),
            capability: self.capability(&request.options, &request.fs_type, &[], None),
            secrets: request.options.secrets.0.clone(),
        };
        self.ask::<Empty>("/csi.v1.Node/NodeExpandVolume", expand).await.map(drop)
    }

    async fn node_info(&self) -> Result<NodeInfo> {
        let told: m::NodeInfo = self.ask("/csi.v1.Node/NodeGetInfo", Empty {}).await?;
        let mut info = NodeInfo::default();
        (info.id, info.topology) = (told.node_id, told.accessible_topology.unwrap_or_default().segments);
        let most = told.max_volumes_per_node.clamp(0, i32::MAX.into());
        info.max_volumes = u32::try_from(most).ok().filter(|most| *most > 0);
        Ok(info)
    }
}

fn is_same(one: &Path, other: &Path) -> bool {
    let identity = |path: &Path| std::fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    identity(one).is_some_and(|one| Some(one) == identity(other))
}

/// A pod must not get the empty directory under a mount that only the driver's path shows.
fn propagated(theirs: &Path, ours: &Path) -> Result<()> {
    if theirs == ours || !theirs.exists() || is_same(theirs, ours) {
        return Ok(());
    }
    let (theirs, ours) = (theirs.display(), ours.display());
    Err(Error::Failed(format!(
        "the mount at {theirs} does not propagate to {ours}: both must be on a shared mount"
    )))
}
