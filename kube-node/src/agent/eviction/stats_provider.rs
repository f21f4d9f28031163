//! Provides the eviction signals and pod resource usage.

use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube_node_host::cgroup::{CgroupHierarchies, CgroupUsage, Headroom};
use rustix::process::Pid;

use super::{
    STEP_TIMEOUT,
    disk_usage::DiskUsage,
    thresholds::{EvictionResource, SignalGroup},
};
use crate::{
    Error, Result,
    api::stats::{
        StatsCollector, SummaryScope,
        summary::{MemoryStats, PodSummary, ProcessStats},
    },
    config::Config,
    host::availability::{
        Availability, Signal, SignalObservations, container_fs_availability, disk_availability,
        memory_availability, pid_availability, read_disk_signals,
    },
    pod::{resources::cgroup_parent, spec::pod_ref},
    resources::cgroups::{KUBEPODS, find_cgroup},
    seam::{PodRef, Runtime},
    state::pod_table::PodTable,
    storage::volumes::LocalVolumeTracker,
    worker::PodWorkerContext,
};

/// The scale on which shares of PIDs are compared as integers.
const PARTS_PER_MILLION: u64 = 1_000_000;

/// A source of node and pod stats for the eviction manager.
#[async_trait]
pub(in crate::agent) trait EvictionStatsProvider: Send + Sync {
    /// Returns the available amount and capacity of a group's signals. The others have no capacity.
    async fn read_signals(&self, group: SignalGroup) -> SignalObservations;

    /// Returns whether the runtime keeps writable layers on nodefs instead of with its images.
    async fn has_layers_on_node_fs(&self) -> bool;

    /// Returns the pods' usage of `resource`. That of a disk may be a minute old.
    async fn usage(&self, resource: EvictionResource) -> Result<Vec<PodSummary>>;

    /// Measures the disks now, which may take minutes.
    async fn disk_usage(&self) -> DiskUsage;
}

/// Reads eviction stats from the host.
pub(in crate::agent) struct HostStatsProvider {
    pub(super) client: Client,
    pub(super) config: Arc<Config>,
    pub(super) runtime: Arc<dyn Runtime>,
    pub(super) table: PodTable,
    pub(super) volumes: LocalVolumeTracker,
    pub(super) cgroups: Arc<HostCgroups>,
    collector: StatsCollector,
}

/// The host's cgroups, which are detected on first use. All methods do blocking I/O.
#[derive(Default)]
pub(super) struct HostCgroups(OnceLock<CgroupHierarchies>);

impl HostCgroups {
    fn hierarchies(&self) -> Option<&CgroupHierarchies> {
        // A failure is not kept, since it may be a passing shortage of descriptors.
        if self.0.get().is_none() {
            let _detected_concurrently = self.0.set(CgroupHierarchies::detect().ok()?);
        }
        self.0.get()
    }

    pub(super) fn processes(&self, cgroup: &str) -> Vec<Pid> {
        let Some(hierarchies) = self.hierarchies() else { return Vec::new() };
        find_cgroup(hierarchies, cgroup).map_or_default(|cgroup| hierarchies.procs(&cgroup))
    }

    fn usage(&self, cgroup: &str) -> Option<CgroupUsage> {
        let hierarchies = self.hierarchies()?;
        let cgroup = find_cgroup(hierarchies, cgroup)?;
        Some(hierarchies.usage(&cgroup))
    }

    /// Reads the memory and processes of pods, each given with its cgroup. Pods without a cgroup are omitted.
    fn summarize(&self, pods: Vec<(PodRef, String)>) -> Vec<PodSummary> {
        let mut summaries = Vec::new();
        for (pod_ref, cgroup) in pods {
            let Some(usage) = self.usage(&cgroup) else { continue };
            let processes = Some(ProcessStats { process_count: usage.pids });
            let mut summary = PodSummary { pod_ref, processes, ..PodSummary::default() };
            summary.used.memory =
                Some(MemoryStats { working_set_bytes: usage.working_set, ..Default::default() });
            summaries.push(summary);
        }
        summaries
    }

    /// Reads memory and PIDs. Pods can reach the limit of their cgroup, or of one above it, while the host has plenty.
    fn read_signals(&self, config: &Config) -> SignalObservations {
        let mut memory = vec![memory_availability()];
        let mut pids = vec![pid_availability()];
        if let Some(hierarchies) = self.hierarchies() {
            let kubepods = config.cgroup_path(KUBEPODS);
            let cgroup = find_cgroup(hierarchies, &kubepods).unwrap_or(kubepods);
            memory.extend(hierarchies.memory_headrooms(&cgroup).into_iter().map(availability));
            pids.extend(hierarchies.pid_headrooms(&cgroup).into_iter().map(availability));
        }

        SignalObservations {
            memory: tightest(config, Signal::Memory, &memory),
            pids: tightest(config, Signal::Pids, &pids),
            ..SignalObservations::default()
        }
    }
}

fn availability(headroom: Headroom) -> Availability {
    Availability { available: headroom.available, capacity: headroom.limit }
}

/// How far one source of a signal is from causing an eviction. Fields are compared from top to bottom.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Slack {
    is_above_hard: bool,
    is_above_soft: bool,
    /// The available bytes, or the available share of PIDs.
    remaining: u64,
}

/// Returns the source of a signal that meets a hard threshold, or else a soft one. Thresholds can be amounts or
/// percentages, so no single measure finds it.
fn tightest(config: &Config, signal: Signal, sources: &[Availability]) -> Availability {
    // A source that could not be read has no capacity.
    let readable = sources.iter().copied().filter(|source| source.capacity > 0);
    readable.min_by_key(|source| slack(config, signal, *source)).unwrap_or_default()
}

fn slack(config: &Config, signal: Signal, source: Availability) -> Slack {
    let mut signals = SignalObservations::default();
    signals[signal] = source;

    let remaining = if signal == Signal::Pids {
        source.available.saturating_mul(PARTS_PER_MILLION) / source.capacity
    } else {
        source.available
    };
    Slack {
        is_above_hard: config.eviction_hard.thresholds_met(&signals).is_empty(),
        is_above_soft: config.eviction_soft.thresholds_met(&signals).is_empty(),
        remaining,
    }
}

impl HostStatsProvider {
    pub(in crate::agent) fn new(context: &PodWorkerContext, table: PodTable) -> Self {
        let config = Arc::clone(&context.config);
        let runtime = Arc::clone(&context.runtime);
        let collector = StatsCollector::new(Arc::clone(&runtime), context.clock)
            .with_kubelet(Arc::clone(&config), table.clone());
        Self {
            client: context.client.clone(),
            collector,
            config,
            runtime,
            table,
            volumes: context.local_volumes.clone(),
            cgroups: Arc::default(),
        }
    }

    pub(super) fn pod_cgroup(&self, pod: &Pod) -> String {
        self.config.cgroup_path(&cgroup_parent(pod))
    }

    /// Reads the pods' cgroups. They also hold the memory-backed volumes of a pod without running containers.
    async fn cgroup_usage(&self) -> Result<Vec<PodSummary>> {
        let mut pods = Vec::new();
        for stored in self.table.matching(|pod| !pod.is_terminal) {
            let pod = stored.get();
            pods.push((pod_ref(&pod), self.pod_cgroup(&pod)));
        }

        let cgroups = Arc::clone(&self.cgroups);
        let summaries = tokio::task::spawn_blocking(move || cgroups.summarize(pods)).await;
        summaries.map_err(|error| Error::Failed(error.to_string()))
    }

    /// Returns the pods' memory usage. A pod may appear twice, in which case the first entry counts.
    async fn memory_usage(&self) -> Result<Vec<PodSummary>> {
        // The summary comes first, because it has the containers. The cgroups need no runtime, so they are
        // enough if that fails or hangs.
        let summary =
            tokio::time::timeout(STEP_TIMEOUT, self.collector.summary(SummaryScope::CpuAndMemory)).await;
        let mut pods = match summary {
            Ok(Ok(summary)) => summary.pods,
            Ok(Err(error)) => {
                tracing::debug!(%error, "failed to get the stats summary, ranking pods by their cgroups");
                Vec::new()
            }
            Err(_elapsed) => {
                tracing::debug!("timed out getting the stats summary, ranking pods by their cgroups");
                Vec::new()
            }
        };
        pods.extend(self.cgroup_usage().await?);
        Ok(pods)
    }

    async fn process_usage(&self) -> Result<Vec<PodSummary>> {
        // Prefer the cgroups: only the full summary counts processes, and it waits for the disks to be measured.
        let pods = self.cgroup_usage().await?;
        if pods.iter().any(|pod| pod.processes.is_some_and(|processes| processes.process_count > 0)) {
            return Ok(pods);
        }
        Ok(self.collector.summary(SummaryScope::All).await?.pods)
    }
}

#[async_trait]
impl EvictionStatsProvider for HostStatsProvider {
    /// Signals that cannot be read do not trigger evictions.
    async fn read_signals(&self, group: SignalGroup) -> SignalObservations {
        match group {
            SignalGroup::Compute => {
                let cgroups = Arc::clone(&self.cgroups);
                let config = Arc::clone(&self.config);
                tokio::task::spawn_blocking(move || cgroups.read_signals(&config)).await.unwrap_or_default()
            }
            SignalGroup::Disk => read_disk_signals(&*self.runtime.images(), &self.config.root_dir).await,
        }
    }

    async fn has_layers_on_node_fs(&self) -> bool {
        let Some(layers) = container_fs_availability(&*self.runtime.images()).await else {
            return false;
        };
        let root = self.config.root_dir.clone();
        let node_fs = tokio::task::spawn_blocking(move || disk_availability(&root)).await;
        node_fs.is_ok_and(|node_fs| node_fs.bytes.is_same_filesystem(layers.bytes))
    }

    async fn usage(&self, resource: EvictionResource) -> Result<Vec<PodSummary>> {
        match resource {
            EvictionResource::Memory => self.memory_usage().await,
            EvictionResource::Processes => self.process_usage().await,
            EvictionResource::Storage | EvictionResource::Inodes => {
                Ok(self.collector.summary(SummaryScope::All).await?.pods)
            }
        }
    }

    async fn disk_usage(&self) -> DiskUsage {
        self.measure_disks().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_source_hides_the_threshold_that_another_meets() {
        let host = Availability { available: 900, capacity: 10_000 };
        let cgroup = Availability { available: 300, capacity: 500 };
        for (thresholds, signal, expected) in [
            ("memory.available<10%", Signal::Memory, host),
            ("memory.available<400", Signal::Memory, cgroup),
            ("memory.available<1", Signal::Memory, cgroup),
            ("pid.available<400", Signal::Pids, cgroup),
            ("pid.available<1", Signal::Pids, host),
        ] {
            let config = Config { eviction_hard: thresholds.parse().unwrap(), ..Config::default() };
            assert_eq!(tightest(&config, signal, &[host, cgroup]), expected, "{thresholds}");
        }
    }
}
