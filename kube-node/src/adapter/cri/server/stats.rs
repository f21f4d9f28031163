//! Handlers for the CRI container and pod sandbox stats RPCs.

use cri_client::v1;

use super::CriService;
use super::report::{self, uint64_value, unix_nanos};
use crate::Result;
use crate::seam::{
    ContainerFilter, ContainerStats, ContainerStatus, SandboxState, SandboxStatus, StatsScope,
};

impl CriService {
    pub(super) async fn container_stats(
        &self,
        request: v1::ContainerStatsRequest,
    ) -> Result<v1::ContainerStatsResponse> {
        let container = self.container(&request.container_id).await?;
        let usage =
            self.runtime.stats(&ContainerFilter::by_id(container.id.clone()), StatsScope::All).await?;
        Ok(v1::ContainerStatsResponse { stats: Some(self.build_container_stats(container, &usage)) })
    }

    pub(super) async fn list_container_stats(
        &self,
        request: v1::ListContainerStatsRequest,
    ) -> Result<v1::ListContainerStatsResponse> {
        let v1::ContainerStatsFilter { id, pod_sandbox_id, label_selector } =
            request.filter.unwrap_or_default();
        let filter = v1::ContainerFilter { id, pod_sandbox_id, label_selector, state: None };
        let selected = self.select_containers(&filter).await?;
        let usage = self.runtime.stats(&covering_filter(&selected), StatsScope::All).await?;
        Ok(v1::ListContainerStatsResponse {
            stats: selected.into_iter().map(|item| self.build_container_stats(item, &usage)).collect(),
        })
    }

    pub(super) async fn pod_sandbox_stats(
        &self,
        request: v1::PodSandboxStatsRequest,
    ) -> Result<v1::PodSandboxStatsResponse> {
        let sandbox = self.sandbox(&request.pod_sandbox_id).await?;
        Ok(v1::PodSandboxStatsResponse { stats: Some(self.sum_sandbox_stats(sandbox).await?) })
    }

    pub(super) async fn list_pod_sandbox_stats(
        &self,
        request: v1::ListPodSandboxStatsRequest,
    ) -> Result<v1::ListPodSandboxStatsResponse> {
        let v1::PodSandboxStatsFilter { id, label_selector } = request.filter.unwrap_or_default();
        let state =
            Some(v1::PodSandboxStateValue { state: report::sandbox_state(SandboxState::Ready).into() });
        let mut stats = Vec::new();
        for sandbox in self.select_sandboxes(&v1::PodSandboxFilter { id, label_selector, state }).await? {
            stats.push(self.sum_sandbox_stats(sandbox).await?);
        }
        Ok(v1::ListPodSandboxStatsResponse { stats })
    }

    /// Sums the resource usage of a sandbox's running containers.
    async fn sum_sandbox_stats(&self, sandbox: SandboxStatus) -> Result<v1::PodSandboxStats> {
        let filter = ContainerFilter { sandbox: Some(sandbox.id.clone()), ..ContainerFilter::default() };
        let containers = self.runtime.containers(&filter).await?;
        let usage = self.runtime.stats(&filter, StatsScope::All).await?;

        let mut total = ContainerStats { at: self.clock.now(), ..ContainerStats::default() };
        for container in &usage {
            total.cpu_nanos = total.cpu_nanos.saturating_add(container.cpu_nanos);
            total.memory_working_set = total.memory_working_set.saturating_add(container.memory_working_set);
            total.memory_rss = total.memory_rss.saturating_add(container.memory_rss);
            total.pids = total.pids.saturating_add(container.pids);
        }

        let linux = v1::LinuxPodSandboxStats {
            cpu: Some(cpu(&total)),
            memory: Some(memory(&total)),
            process: Some(v1::ProcessUsage {
                timestamp: unix_nanos(total.at),
                process_count: uint64_value(total.pids),
            }),
            containers: containers.into_iter().map(|item| self.build_container_stats(item, &usage)).collect(),
            ..Default::default()
        };
        let v1::PodSandbox { id, metadata, labels, annotations, .. } =
            report::sandbox(sandbox, String::new());
        let attributes = Some(v1::PodSandboxAttributes { id, metadata, labels, annotations });
        Ok(v1::PodSandboxStats { attributes, linux: Some(linux), windows: None })
    }

    /// Builds a container's CRI stats. A container that is not running reports only its attributes.
    fn build_container_stats(
        &self,
        container: ContainerStatus,
        usage: &[ContainerStats],
    ) -> v1::ContainerStats {
        let usage = usage.iter().find(|usage| usage.id == container.id);
        let v1::Container { id, metadata, labels, annotations, .. } = report::container(container, &[]);
        v1::ContainerStats {
            attributes: Some(v1::ContainerAttributes { id, metadata, labels, annotations }),
            cpu: usage.map(cpu),
            memory: usage.map(memory),
            writable_layer: usage.map(|usage| {
                self.filesystem(usage.writable_layer.used_bytes, usage.writable_layer.inodes_used)
            }),
            ..Default::default()
        }
    }
}

/// Returns a filter that matches at least these containers. It is narrowed to one sandbox if possible, so
/// that the runtime does not scan other pods' files.
fn covering_filter(containers: &[ContainerStatus]) -> ContainerFilter {
    let sandbox = containers.first().map(|first| first.sandbox.clone());
    let sandbox = sandbox.filter(|sandbox| containers.iter().all(|other| other.sandbox == *sandbox));
    ContainerFilter { sandbox, ..ContainerFilter::default() }
}

fn cpu(usage: &ContainerStats) -> v1::CpuUsage {
    v1::CpuUsage {
        timestamp: unix_nanos(usage.at),
        usage_core_nano_seconds: uint64_value(usage.cpu_nanos),
        ..Default::default()
    }
}

fn memory(usage: &ContainerStats) -> v1::MemoryUsage {
    v1::MemoryUsage {
        timestamp: unix_nanos(usage.at),
        working_set_bytes: uint64_value(usage.memory_working_set),
        rss_bytes: uint64_value(usage.memory_rss),
        ..Default::default()
    }
}
