//! Provides the eviction signals and pod resource usage.

use std::sync::Arc;

use async_trait::async_trait;

use super::thresholds::EvictionResource;
use crate::{
    Clock, Result,
    api::stats::{
        StatsCollector, StatsScope,
        summary::{self, Summary},
    },
    config::Config,
    host::availability::{
        SignalObservations, container_fs_availability, disk_availability, image_fs_availability,
        read_eviction_signals,
    },
    resources::cgroups,
    seam::{ContainerId, Runtime},
    state::pod_table::PodTable,
};

/// A source of node and pod stats for the eviction manager.
#[async_trait]
pub(in crate::agent) trait EvictionStatsProvider: Send + Sync {
    /// Returns the available amount and capacity for each eviction signal.
    async fn read_signals(&self) -> SignalObservations;

    /// Returns whether the runtime keeps writable layers on nodefs instead of with its images.
    async fn has_layers_on_node_fs(&self) -> bool;

    /// Returns pod usage, with the level of detail needed to rank pods by `resource`.
    async fn usage(&self, resource: EvictionResource) -> Result<Summary>;
}

/// Reads eviction stats from the host.
pub(in crate::agent) struct HostStatsProvider {
    config: Arc<Config>,
    runtime: Arc<dyn Runtime>,
    collector: StatsCollector,
}

impl HostStatsProvider {
    pub(in crate::agent) fn new(
        runtime: Arc<dyn Runtime>,
        clock: Clock,
        config: Arc<Config>,
        table: PodTable,
    ) -> Self {
        let collector = StatsCollector::new(Arc::clone(&runtime), clock, Some((Arc::clone(&config), table)));
        Self { config, runtime, collector }
    }

    /// Adds the inode usage of writable layers, which container stats do not include.
    async fn add_layer_inodes(&self, pod: &mut summary::PodSummary) {
        for container in &mut pod.containers {
            let id = ContainerId(container.id.clone());
            let Ok(Some(layer)) = self.runtime.writable_layer(&id).await else { continue };
            for disk in [&mut container.rootfs, &mut pod.ephemeral_storage].into_iter().flatten() {
                disk.inodes_used = Some(disk.inodes_used.unwrap_or(0).saturating_add(layer.inodes_used));
            }
        }
    }
}

#[async_trait]
impl EvictionStatsProvider for HostStatsProvider {
    async fn read_signals(&self) -> SignalObservations {
        let config = Arc::clone(&self.config);
        let image_fs = image_fs_availability(&*self.runtime.images(), &config.root_dir).await;
        let read = move || {
            let mut available = read_eviction_signals(&config.root_dir, image_fs);
            // Cap the available memory at what the pods' cgroup still allows: with reserved memory, pods hit
            // that limit while the host still has free memory.
            available[0].available = cgroups::pods_memory_available(&config)
                .map_or(available[0].available, |pods_available| pods_available.min(available[0].available));
            available
        };
        // Signals that cannot be read do not trigger evictions.
        tokio::task::spawn_blocking(read).await.unwrap_or_default()
    }

    async fn has_layers_on_node_fs(&self) -> bool {
        let Some([layers, _]) = container_fs_availability(&*self.runtime.images()).await else {
            return false;
        };
        let root = self.config.root_dir.clone();
        let node_fs = tokio::task::spawn_blocking(move || disk_availability(&root)).await;
        node_fs.is_ok_and(|[bytes, _]| bytes.is_same_filesystem(layers))
    }

    async fn usage(&self, resource: EvictionResource) -> Result<Summary> {
        let detail =
            if resource == EvictionResource::Memory { StatsScope::CpuAndMemory } else { StatsScope::All };
        if resource.is_on_disk() {
            // Expire the cached disk usage, which is otherwise kept for a minute, since a pod can fill a disk
            // faster than that.
            self.collector.expire_disk_usage().await;
        }
        let mut summary = self.collector.summary(detail).await?;
        if resource == EvictionResource::Inodes {
            for pod in &mut summary.pods {
                self.add_layer_inodes(pod).await;
            }
        }
        Ok(summary)
    }
}
