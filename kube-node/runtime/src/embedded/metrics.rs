//! Implements `RuntimeMetrics` from containers' cgroups and directories.

use async_trait::async_trait;
use kube_node_host::cgroup::CgroupUsage;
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
        let containers = self.inner.containers_to_sample(filter, scope);
        let inner = self.inner.clone();
        tokio::task::spawn_blocking(move || inner.sample(&containers, scope))
            .await
            .map_err(|error| Error::Failed(error.to_string()))
    }
}

impl EmbeddedRuntimeInner {
    fn containers_to_sample(&self, filter: &ContainerFilter, scope: StatsScope) -> Vec<ContainerRecord> {
        // A container that is not running uses no CPU or memory, but still has its writable layer.
        let includes_stopped = scope == StatsScope::WritableLayer;
        let state = self.state.lock();
        state
            .containers
            .values()
            .filter(|container| includes_stopped || container.state() == ContainerState::Running)
            .filter(|container| container.may_match(filter) && filter.matches(&container.status()))
            .cloned()
            .collect()
    }

    /// Samples the containers. Blocks.
    fn sample(&self, containers: &[ContainerRecord], scope: StatsScope) -> Vec<ContainerStats> {
        let mut stats: Vec<ContainerStats> =
            containers.iter().map(|container| self.container_stats(container, scope)).collect();
        if scope != StatsScope::WritableLayer {
            complete_stats(&self.hierarchies, &mut stats);
        }
        stats
    }

    /// Samples a container. Blocks.
    fn container_stats(&self, record: &ContainerRecord, scope: StatsScope) -> ContainerStats {
        let reads_cgroup = scope != StatsScope::WritableLayer;
        let usage =
            if reads_cgroup { self.hierarchies.usage(&record.cgroup) } else { CgroupUsage::default() };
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
        // A directory that cannot be measured counts as empty: a container may have no volumes, or be removed
        // meanwhile.
        let dir = self.layout.container(&record.sandbox, &record.id);
        let upper = measure_dir(&dir.join("upper")).unwrap_or_default();
        let volumes = measure_dir(&dir.join("volumes")).unwrap_or_default();

        let total = upper + volumes;
        FsUsage { used_bytes: total.bytes, inodes_used: total.files }
    }
}
