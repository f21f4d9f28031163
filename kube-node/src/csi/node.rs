//! The calls of the `Node` service, answered by a storage plugin.

use std::path::PathBuf;

use tonic::Status;

use super::capability::{decode, required, status};
use super::messages::{self as m, Empty};
use super::server::Answer;
use crate::seam::{
    ExpandVolume, PodRef, PublishVolume, StageVolume, StoragePlugin, VolumeOptions, VolumeRef,
};

pub(super) async fn node_info(plugin: &dyn StoragePlugin) -> Answer<m::NodeInfo> {
    let info = plugin.node_info().await.map_err(status)?;
    Ok(m::NodeInfo {
        node_id: info.id,
        max_volumes_per_node: info.max_volumes.unwrap_or(0).into(),
        accessible_topology: (!info.topology.is_empty()).then_some(m::Topology { segments: info.topology }),
    })
}

pub(super) async fn stage(plugin: &dyn StoragePlugin, asked: m::Stage) -> Answer<Empty> {
    let (options, mount) = decode(asked.capability, asked.publish_context, asked.secrets)?;
    let request = StageVolume {
        volume: VolumeRef { id: required("volume_id", asked.volume_id)?, attributes: asked.volume_context },
        staging_path: required("staging_target_path", asked.staging_target_path)?.into(),
        fs_type: mount.fs_type,
        mount_flags: mount.mount_flags,
        fs_group: mount.volume_mount_group.parse().ok(),
        options: supported(plugin, options)?,
    };
    done(plugin.stage(&request).await)
}

pub(super) async fn unstage(plugin: &dyn StoragePlugin, asked: m::VolumeAt) -> Answer<Empty> {
    let (volume, path) = place(asked)?;
    done(plugin.unstage(&volume, &path).await)
}

pub(super) async fn publish(plugin: &dyn StoragePlugin, asked: m::Publish) -> Answer<Empty> {
    let (options, mount) = decode(asked.capability, asked.publish_context, asked.secrets)?;
    let of_pod = |field: &str| asked.volume_context.get(&format!("csi.storage.k8s.io/pod.{field}")).cloned();
    let [namespace, name, uid] = ["namespace", "name", "uid"].map(|field| of_pod(field).unwrap_or_default());
    let request = PublishVolume {
        volume: VolumeRef { id: required("volume_id", asked.volume_id)?, attributes: asked.volume_context },
        staging_path: asked.staging_target_path.into(),
        target_path: required("target_path", asked.target_path)?.into(),
        read_only: asked.readonly,
        fs_type: mount.fs_type,
        mount_flags: mount.mount_flags,
        pod: PodRef { namespace, name, uid },
        fs_group: mount.volume_mount_group.parse().ok(),
        options: supported(plugin, options)?,
    };
    done(plugin.publish(&request).await)
}

pub(super) async fn unpublish(plugin: &dyn StoragePlugin, asked: m::VolumeAt) -> Answer<Empty> {
    let (volume, path) = place(asked)?;
    done(plugin.unpublish(&volume, &path).await)
}

pub(super) async fn stats(plugin: &dyn StoragePlugin, asked: m::VolumeAt) -> Answer<m::Stats> {
    let (volume, path) = place(asked)?;
    let stats = plugin.stats(&volume, &path).await.map_err(status)?;
    let usage = |unit, total: u64, used: u64| {
        let [total, used] = [total, used].map(|amount| amount.try_into().unwrap_or(i64::MAX));
        m::Usage { available: (total - used).max(0), total, used, unit }
    };
    let bytes = usage(m::BYTES, stats.capacity_bytes, stats.used_bytes);
    Ok(m::Stats { usage: vec![bytes, usage(m::INODES, stats.inodes, stats.inodes_used)] })
}

pub(super) async fn expand(plugin: &dyn StoragePlugin, asked: m::Expand) -> Answer<Empty> {
    let mut request = ExpandVolume::default();
    (request.volume, request.path) =
        place(m::VolumeAt { volume_id: asked.volume_id, path: asked.volume_path })?;
    request.staging_path = asked.staging_target_path.into();
    request.bytes = asked.capacity_range.unwrap_or_default().required_bytes.try_into().unwrap_or(0);
    // The capability is optional in this call.
    if asked.capability.is_some() {
        let (options, mount) = decode(asked.capability, Default::default(), Default::default())?;
        (request.options, request.fs_type) = (options, mount.fs_type);
    }
    request.options.secrets.0 = asked.secrets;
    done(plugin.expand(&request).await)
}

pub(super) fn supported(plugin: &dyn StoragePlugin, options: VolumeOptions) -> Answer<VolumeOptions> {
    match options.block && !plugin.supports_block() {
        true => Err(Status::invalid_argument("raw block volumes are not supported")),
        false => Ok(options),
    }
}

fn place(asked: m::VolumeAt) -> Answer<(VolumeRef, PathBuf)> {
    let volume = VolumeRef { id: required("volume_id", asked.volume_id)?, ..VolumeRef::default() };
    Ok((volume, required("the path", asked.path)?.into()))
}

pub(super) fn done(result: crate::Result<()>) -> Answer<Empty> {
    result.map(|()| Empty {}).map_err(status)
}
