//! Serves the CSI `Node` service with a `StoragePlugin`.

use std::path::PathBuf;

use tonic::Status;

use super::capability::{decode, required, status_from_error};
use super::messages::{self as m, Empty};
use super::server::RpcResult;
use crate::seam::{
    ExpandVolume, PodRef, PublishVolume, StageVolume, StoragePlugin, VolumeOptions, VolumeRef,
};

pub(super) async fn node_info(plugin: &dyn StoragePlugin) -> RpcResult<m::NodeGetInfoResponse> {
    let info = plugin.node_info().await.map_err(status_from_error)?;
    let accessible_topology =
        if info.topology.is_empty() { None } else { Some(m::Topology { segments: info.topology }) };
    Ok(m::NodeGetInfoResponse {
        node_id: info.id,
        max_volumes_per_node: info.max_volumes.unwrap_or(0).into(),
        accessible_topology,
    })
}

pub(super) async fn stage(plugin: &dyn StoragePlugin, req: m::NodeStageVolumeRequest) -> RpcResult<Empty> {
    let (options, mount) = decode(req.capability, req.publish_context, req.secrets)?;
    let request = StageVolume {
        volume: VolumeRef { id: required("volume_id", req.volume_id)?, attributes: req.volume_context },
        staging_path: required("staging_target_path", req.staging_target_path)?.into(),
        fs_type: mount.fs_type,
        mount_flags: mount.mount_flags,
        fs_group: mount.volume_mount_group.parse().ok(),
        options: check_supported(plugin, options)?,
    };
    empty_response(plugin.stage(&request).await)
}

pub(super) async fn unstage(plugin: &dyn StoragePlugin, req: m::VolumePathRequest) -> RpcResult<Empty> {
    let (volume, path) = volume_and_path(req)?;
    empty_response(plugin.unstage(&volume, &path).await)
}

pub(super) async fn publish(
    plugin: &dyn StoragePlugin,
    req: m::NodePublishVolumeRequest,
) -> RpcResult<Empty> {
    let (options, mount) = decode(req.capability, req.publish_context, req.secrets)?;
    if req.readonly && !plugin.capabilities().read_only {
        return Err(Status::invalid_argument("read-only volumes are not supported"));
    }

    // A kubelet names the pod only if the CSIDriver sets `podInfoOnMount`.
    let context = &req.volume_context;
    let pod = PodRef {
        namespace: context.get("csi.storage.k8s.io/pod.namespace").cloned().unwrap_or_default(),
        name: context.get("csi.storage.k8s.io/pod.name").cloned().unwrap_or_default(),
        uid: context.get("csi.storage.k8s.io/pod.uid").cloned().unwrap_or_default(),
    };

    let request = PublishVolume {
        volume: VolumeRef { id: required("volume_id", req.volume_id)?, attributes: req.volume_context },
        staging_path: req.staging_target_path.into(),
        target_path: required("target_path", req.target_path)?.into(),
        read_only: req.readonly,
        fs_type: mount.fs_type,
        mount_flags: mount.mount_flags,
        pod,
        fs_group: mount.volume_mount_group.parse().ok(),
        options: check_supported(plugin, options)?,
    };
    empty_response(plugin.publish(&request).await)
}

pub(super) async fn unpublish(plugin: &dyn StoragePlugin, req: m::VolumePathRequest) -> RpcResult<Empty> {
    let (volume, path) = volume_and_path(req)?;
    empty_response(plugin.unpublish(&volume, &path).await)
}

pub(super) async fn stats(
    plugin: &dyn StoragePlugin,
    req: m::VolumePathRequest,
) -> RpcResult<m::NodeGetVolumeStatsResponse> {
    let (volume, path) = volume_and_path(req)?;
    let stats = plugin.stats(&volume, &path).await.map_err(status_from_error)?;
    let bytes = volume_usage(m::UsageUnit::Bytes, stats.capacity_bytes, stats.used_bytes);
    let inodes = volume_usage(m::UsageUnit::Inodes, stats.inodes, stats.inodes_used);
    Ok(m::NodeGetVolumeStatsResponse { usage: vec![bytes, inodes] })
}

fn volume_usage(unit: m::UsageUnit, total: u64, used: u64) -> m::VolumeUsage {
    let total = i64::try_from(total).unwrap_or(i64::MAX);
    let used = i64::try_from(used).unwrap_or(i64::MAX);
    m::VolumeUsage { available: (total - used).max(0), total, used, unit: unit.into() }
}

pub(super) async fn expand(plugin: &dyn StoragePlugin, req: m::NodeExpandVolumeRequest) -> RpcResult<Empty> {
    let (volume, path) =
        volume_and_path(m::VolumePathRequest { volume_id: req.volume_id, path: req.volume_path })?;

    let mut request = ExpandVolume::default();
    request.volume = volume;
    request.path = path;
    request.staging_path = req.staging_target_path.into();
    request.bytes = req.capacity_range.unwrap_or_default().required_bytes.try_into().unwrap_or(0);
    // The volume capability is optional in `NodeExpandVolume`.
    if req.capability.is_some() {
        let (options, mount) = decode(req.capability, Default::default(), Default::default())?;
        request.options = options;
        request.fs_type = mount.fs_type;
        request.mount_flags = mount.mount_flags;
    }
    request.options.secrets.0 = req.secrets;
    empty_response(plugin.expand(&request).await)
}

pub(super) fn check_supported(
    plugin: &dyn StoragePlugin,
    options: VolumeOptions,
) -> RpcResult<VolumeOptions> {
    if options.block && !plugin.capabilities().block {
        return Err(Status::invalid_argument("raw block volumes are not supported"));
    }
    Ok(options)
}

fn volume_and_path(req: m::VolumePathRequest) -> RpcResult<(VolumeRef, PathBuf)> {
    let volume = VolumeRef { id: required("volume_id", req.volume_id)?, ..VolumeRef::default() };
    Ok((volume, required("the path", req.path)?.into()))
}

pub(super) fn empty_response(result: crate::Result<()>) -> RpcResult<Empty> {
    result.map(|()| Empty {}).map_err(status_from_error)
}
