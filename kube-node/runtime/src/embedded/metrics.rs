//! Implements `RuntimeMetrics` from containers' cgroups and directories.

use async_trait::async_trait;
use kube_node_host::usage::measure_dir;
use kube_node_seam::{
    ContainerFilter, ContainerId, ContainerState, ContainerStats, Error, FsUsage, Result, RuntimeMetrics,
    StatsScope,
};

use super::record::ContainerRecord;
use super::runtime::{EmbeddedRuntime, EmbeddedRuntimeInner};
use crate::shim::processes::complete_stats;

#[async_trait]
impl RuntimeMetrics for EmbeddedRuntime {
    async fn stats(&self, filter: &ContainerFilter, scope: StatsScope) -> Result<Vec<ContainerStats>> {
        let is_selected = |container: &&ContainerRecord| {
            (scope == StatsScope::WritableLayer || container.state() == ContainerState::Running)
                && container.may_match(filter)
                && filter.matches(&container.status())
        };
        let selected =
            Vec::from_iter(self.inner.state.lock().containers.values().filter(is_selected).cloned());

        let inner = self.inner.clone();
        let measure = move || {
            let mut stats =
                Vec::from_iter(selected.iter().map(|container| inner.container_stats(container, scope)));
            if scope != StatsScope::WritableLayer {
                complete_stats(&inner.hierarchies, &mut stats);
            }
            stats
        };
        tokio::task::spawn_blocking(measure).await.map_err(|error| Error::Failed(error.to_string()))
    }
}

impl EmbeddedRuntimeInner {
    /// Samples a container. Blocks.
    fn container_stats(&self, record: &ContainerRecord, scope: StatsScope) -> ContainerStats {
        let reads_cgroup = scope != StatsScope::WritableLayer;
        let usage = if reads_cgroup { self.hierarchies.usage(&record.cgroup) } else { Default::default() };
        let mut stats = ContainerStats {
            id: ContainerId(record.id.clone()),
            at: self.config.clock.now(),
            cpu_nanos: usage.cpu_nanos,
            memory_working_set: usage.working_set,
            memory_rss: usage.rss,
            writable_layer: FsUsage::default(),
            pids: usage.pids,
        };
        if scope != StatsScope::CpuAndMemory {
            stats.writable_layer = self.writable_layer(record);
        }
        stats
    }

    /// Returns the disk usage of a container's writable layer and anonymous volumes. Blocks.
    fn writable_layer(&self, record: &ContainerRecord) -> FsUsage {
        let dir = self.layout.container(&record.sandbox, &record.id);
        let [upper, volumes] =
            ["upper", "volumes"].map(|part| measure_dir(&dir.join(part)).unwrap_or_default());
        let total = upper + volumes;
        FsUsage { used_bytes: total.bytes, inodes_used: total.files }
    }
}
