//! The resource usage of containers and sandboxes.

use cri_client::v1;

use super::Service;
use super::report::{self, count, nanos};
use crate::Result;
use crate::seam::{ContainerFilter, ContainerStats, ContainerStatus, SandboxState, SandboxStatus};

impl Service {
    pub(super) async fn container_stats(
        &self,
        request: v1::ContainerStatsRequest,
    ) -> Result<v1::ContainerStatsResponse> {
        let container = self.container(&request.container_id).await?;
        let used = self.runtime.stats(&ContainerFilter::by_id(container.id.clone())).await?;
        Ok(v1::ContainerStatsResponse { stats: Some(self.stats_of(container, &used)) })
    }

    pub(super) async fn list_container_stats(
        &self,
        request: v1::ListContainerStatsRequest,
    ) -> Result<v1::ListContainerStatsResponse> {
        let v1::ContainerStatsFilter { id, pod_sandbox_id, label_selector } =
            request.filter.unwrap_or_default();
        let filter = v1::ContainerFilter { id, pod_sandbox_id, label_selector, state: None };
        let selected = self.select_containers(&filter).await?;
        let used = self.runtime.stats(&covering(&selected)).await?;
        Ok(v1::ListContainerStatsResponse {
            stats: selected.into_iter().map(|one| self.stats_of(one, &used)).collect(),
        })
    }

    pub(super) async fn pod_sandbox_stats(
        &self,
        request: v1::PodSandboxStatsRequest,
    ) -> Result<v1::PodSandboxStatsResponse> {
        let sandbox = self.sandbox(&request.pod_sandbox_id).await?;
        Ok(v1::PodSandboxStatsResponse { stats: Some(self.sum(sandbox).await?) })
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
            stats.push(self.sum(sandbox).await?);
        }
        Ok(v1::ListPodSandboxStatsResponse { stats })
    }

    /// What the running containers of a sandbox use together.
    async fn sum(&self, sandbox: SandboxStatus) -> Result<v1::PodSandboxStats> {
        let filter = ContainerFilter { sandbox: Some(sandbox.id.clone()), ..ContainerFilter::default() };
        let (containers, used) =
            (self.runtime.containers(&filter).await?, self.runtime.stats(&filter).await?);
        let sum = |part: fn(&ContainerStats) -> u64| used.iter().map(part).fold(0, u64::saturating_add);
        let total = ContainerStats {
            at: self.clock.now(),
            cpu_nanos: sum(|one| one.cpu_nanos),
            memory_working_set: sum(|one| one.memory_working_set),
            memory_rss: sum(|one| one.memory_rss),
            ..ContainerStats::default()
        };
        let linux = v1::LinuxPodSandboxStats {
            cpu: Some(cpu(&total)),
            memory: Some(memory(&total)),
            process: Some(v1::ProcessUsage {
                timestamp: nanos(total.at),
                process_count: count(sum(|one| one.pids)),
            }),
            containers: containers.into_iter().map(|one| self.stats_of(one, &used)).collect(),
            ..Default::default()
        };
        let v1::PodSandbox { id, metadata, labels, annotations, .. } =
            report::sandbox(sandbox, String::new());
        let attributes = Some(v1::PodSandboxAttributes { id, metadata, labels, annotations });
        Ok(v1::PodSandboxStats { attributes, linux: Some(linux), windows: None })
    }

    /// A container that does not run has only its attributes.
    fn stats_of(&self, container: ContainerStatus, used: &[ContainerStats]) -> v1::ContainerStats {
        let used = used.iter().find(|used| used.id == container.id);
        let v1::Container { id, metadata, labels, annotations, .. } = report::container(container, &[]);
        v1::ContainerStats {
            attributes: Some(v1::ContainerAttributes { id, metadata, labels, annotations }),
            cpu: used.map(cpu),
            memory: used.map(memory),
            writable_layer: used.map(|used| self.filesystem(used.fs_used, 0)),
            ..Default::default()
        }
    }
}

/// A filter that selects at least these containers, and spares the runtime the files of other pods where it can.
fn covering(containers: &[ContainerStatus]) -> ContainerFilter {
    let sandbox = containers.first().map(|first| first.sandbox.clone());
    let sandbox = sandbox.filter(|sandbox| containers.iter().all(|other| other.sandbox == *sandbox));
    ContainerFilter { sandbox, ..ContainerFilter::default() }
}

fn cpu(used: &ContainerStats) -> v1::CpuUsage {
    v1::CpuUsage {
        timestamp: nanos(used.at),
        usage_core_nano_seconds: count(used.cpu_nanos),
        ..Default::default()
    }
}

fn memory(used: &ContainerStats) -> v1::MemoryUsage {
    v1::MemoryUsage {
        timestamp: nanos(used.at),
        working_set_bytes: count(used.memory_working_set),
        rss_bytes: count(used.memory_rss),
        ..Default::default()
    }
}
