//! The source of eviction signals and pod usage.

use std::sync::Arc;

use async_trait::async_trait;

use super::plan::Resource;
use crate::{
    Clock, Result,
    agent::PodTable,
    cgroups,
    config::Config,
    node::{Signals, image_fs_left, signals},
    seam::{ContainerId, Runtime},
    stats::{
        Collector, Detail,
        summary::{self, Summary},
    },
};

/// What is measured of a node.
#[async_trait]
pub(in crate::agent) trait Readings: Send + Sync {
    /// What is left of everything that it can run short of.
    async fn left(&self) -> Signals;

    /// What pods use, as far as it matters for this resource.
    async fn usage(&self, resource: Resource) -> Result<Summary>;
}

/// Readings of this machine.
pub(in crate::agent) struct Machine {
    config: Arc<Config>,
    runtime: Arc<dyn Runtime>,
    collector: Collector,
}

impl Machine {
    pub(in crate::agent) fn new(
        runtime: Arc<dyn Runtime>,
        clock: Clock,
        config: Arc<Config>,
        table: PodTable,
    ) -> Self {
        let collector = Collector::new(Arc::clone(&runtime), clock, Some((Arc::clone(&config), table)));
        Self { config, runtime, collector }
    }

    /// Adds the inodes of writable layers, which container stats lack.
    async fn add_layer_inodes(&self, pod: &mut summary::Pod) {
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
impl Readings for Machine {
    async fn left(&self) -> Signals {
        let config = Arc::clone(&self.config);
        let image_fs = image_fs_left(&*self.runtime.images(), &config.root_dir).await;
        let look = move || {
            let mut left = signals(&config.root_dir, image_fs);
            // With a reservation, pods meet the limit of their cgroup while the machine still has memory.
            left[0].free =
                cgroups::memory_left(&config).map_or(left[0].free, |of_pods| of_pods.min(left[0].free));
            left
        };
        // What cannot be read is not short.
        tokio::task::spawn_blocking(look).await.unwrap_or_default()
    }

    async fn usage(&self, resource: Resource) -> Result<Summary> {
        let detail = if resource == Resource::Memory { Detail::CpuAndMemory } else { Detail::All };
        if resource.is_on_disk() {
            // A pod can fill a disk in less than the minute for which counts are kept.
            self.collector.expire_disk_usage().await;
        }
        let mut summary = self.collector.summary(detail).await?;
        if resource == Resource::Inodes {
            for pod in &mut summary.pods {
                self.add_layer_inodes(pod).await;
            }
        }
        Ok(summary)
    }
}
