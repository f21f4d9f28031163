//! Converts resource usage, images and registry credentials to and from their CRI messages.

use cri_client::v1;

use super::inspect::timestamp_from_nanos;
use crate::seam::{
    ContainerFilter, ContainerId, ContainerStats, FsUsage, ImageStatus, RegistryAuth, StatsScope,
};

/// Converts a container filter to a CRI stats filter. The state is dropped, because only running containers
/// have stats.
pub(super) fn filter(from: &ContainerFilter) -> v1::ContainerStatsFilter {
    v1::ContainerStatsFilter {
        id: from.id.clone().unwrap_or_default().0,
        pod_sandbox_id: from.sandbox.clone().unwrap_or_default().0,
        label_selector: from.labels.clone().into_iter().collect(),
    }
}

/// Converts a container's stats from CRI. Returns `None` if `scope` was not measured: containerd lists a container
/// that is not running with only its writable layer.
pub(super) fn container(from: v1::ContainerStats, scope: StatsScope) -> Option<ContainerStats> {
    let value = |value: Option<v1::UInt64Value>| value.map_or(0, |value| value.value);
    let cpu = from.cpu.unwrap_or_default();
    let memory = from.memory.unwrap_or_default();
    let at = match scope {
        StatsScope::WritableLayer => {
            timestamp_from_nanos(from.writable_layer.as_ref()?.timestamp).unwrap_or_default()
        }
        _ => timestamp_from_nanos(cpu.timestamp).or_else(|| timestamp_from_nanos(memory.timestamp))?,
    };
    Some(ContainerStats {
        id: ContainerId(from.attributes.unwrap_or_default().id),
        at,
        cpu_nanos: value(cpu.usage_core_nano_seconds),
        memory_working_set: value(memory.working_set_bytes),
        memory_rss: value(memory.rss_bytes),
        writable_layer: usage(from.writable_layer.as_slice()),
        pids: 0,
    })
}

/// Converts an image's status from CRI.
pub(super) fn image(from: v1::Image) -> ImageStatus {
    ImageStatus {
        id: from.id,
        repo_tags: from.repo_tags,
        repo_digests: from.repo_digests,
        size: from.size,
        user: from.uid.map_or(from.username, |uid| uid.value.to_string()),
        pinned: from.pinned,
    }
}

/// Converts registry credentials to CRI.
pub(super) fn auth(from: &RegistryAuth) -> v1::AuthConfig {
    v1::AuthConfig {
        username: from.username.clone(),
        password: from.password.clone(),
        identity_token: from.identity_token.clone(),
        registry_token: from.registry_token.clone(),
        ..Default::default()
    }
}

/// Sums the usage of several filesystems.
pub(super) fn usage(from: &[v1::FilesystemUsage]) -> FsUsage {
    let mut total = FsUsage { used_bytes: 0, inodes_used: 0 };
    for filesystem in from {
        if let Some(bytes) = &filesystem.used_bytes {
            total.used_bytes = total.used_bytes.saturating_add(bytes.value);
        }
        if let Some(inodes) = &filesystem.inodes_used {
            total.inodes_used = total.inodes_used.saturating_add(inodes.value);
        }
    }
    total
}
