//! The source of eviction signals and pod usage.

use std::sync::Arc;

use async_trait::async_trait;

use super::plan::Resource;
use crate::{
    Clock, Result,
    agent::PodTable,
    cgroups,
    config::Config,
    node::{Signals, signals},
    seam::Runtime,
    stats::{Collector, Detail, summary::Summary},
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
    collector: Collector,
}

impl Machine {
    pub(in crate::agent) fn new(
        runtime: Arc<dyn Runtime>,
        clock: Clock,
        config: Arc<Config>,
        table: PodTable,
    ) -> Self {
        Self { config: Arc::clone(&config), collector: Collector::new(runtime, clock, Some((config, table))) }
    }
}

#[async_trait]
impl Readings for Machine {
    async fn left(&self) -> Signals {
        let config = Arc::clone(&self.config);
        let look = move || {
            let mut left = signals(&config.root_dir);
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
        self.collector.summary(detail).await
    }
}
