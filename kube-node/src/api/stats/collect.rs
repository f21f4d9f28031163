//! Collects stats from the runtime and the host.

use std::{collections::HashMap, sync::Arc};

use jiff::Timestamp;
use kube_node_host::cgroup::CgroupHierarchies;
use tokio::sync::Mutex;

use super::assemble::{DiskStats, SummaryInputs};
use super::cgroups::{self, CgroupDetail, CgroupSample, PodCgroupQuery, PodCgroupStats};
use super::container_cache::{CachedContainerInfo, ContainerInfoCache};
use super::disk_usage::{self, DiskUsageCache, PodDiskUsage};
use super::procfs;
use super::rates::CpuRateTracker;
use super::summary::Summary;
use crate::{
    Clock, Error, Result,
    config::{Config, PodFilesMode},
    host::availability::{container_fs_availability, image_fs_availability},
    pod::{resources::cgroup_parent, spec::host_network, uid::PodUid},
    resources::cgroups::KUBEPODS,
    seam::{ContainerFilter, ContainerStats, Runtime, StatsScope},
    state::pod_table::PodTable,
};

/// The scope of a stats request: only CPU and memory, or everything.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SummaryScope {
    CpuAndMemory,
    All,
}

/// Collects the stats of a node. Concurrent requests wait for each other, but a request for only CPU and
/// memory never waits for disk usage to be measured.
pub(crate) struct StatsCollector {
    runtime: Arc<dyn Runtime>,
    clock: Clock,
    since: Timestamp,
    /// `None` if the collector serves a runtime without a kubelet.
    kubelet: Option<KubeletView>,
    caches: Mutex<Caches>,
    disks: Mutex<DiskUsageCache>,
}

/// The configuration and pods of the kubelet that a collector belongs to.
struct KubeletView {
    config: Arc<Config>,
    table: PodTable,
}

/// The state that every collection updates.
#[derive(Default)]
struct Caches {
    containers: ContainerInfoCache,
    cpu_rates: CpuRateTracker,
}

/// The stats read from this machine's `/proc` and cgroups.
#[derive(Default)]
struct HostStats {
    proc_files: procfs::ProcFiles,
    pod_cgroups: HashMap<PodUid, PodCgroupStats>,
    all_pods: Option<CgroupSample>,
}

impl StatsCollector {
    pub(crate) fn new(runtime: Arc<dyn Runtime>, clock: Clock) -> Self {
        let since = clock.now();
        Self { runtime, clock, since, kubelet: None, caches: Mutex::default(), disks: Mutex::default() }
    }

    /// Adds the stats that need a kubelet's configuration and pods, such as those of pod cgroups and volumes.
    pub(crate) fn with_kubelet(mut self, config: Arc<Config>, table: PodTable) -> Self {
        self.kubelet = Some(KubeletView { config, table });
        self
    }

    /// Sets the storage plugins that are queried for volume stats.
    pub(crate) fn with_plugins(mut self, plugins: crate::storage::volumes::StoragePlugins) -> Self {
        self.disks.get_mut().plugins = plugins;
        self
    }

    pub(crate) async fn summary(&self, scope: SummaryScope) -> Result<Summary> {
        let details = match scope {
            SummaryScope::All => Some(self.disk_stats().await?),
            SummaryScope::CpuAndMemory => None,
        };
        let all_containers = ContainerFilter::default();
        let stats = match scope {
            SummaryScope::All => {
                // This scope makes the runtime measure the writable layers. The lock keeps that from overlapping
                // with another request's measurement of the disks.
                let _guard = self.disks.lock().await;
                self.runtime.stats(&all_containers, StatsScope::All).await?
            }
            SummaryScope::CpuAndMemory => {
                self.runtime.stats(&all_containers, StatsScope::CpuAndMemory).await?
            }
        };

        let mut caches = self.caches.lock().await;
        let containers = caches.containers.identify(&*self.runtime, stats).await?;

        // A runtime reports node stats if the node is not this machine, whose own stats then do not apply.
        let runtime_node_stats = self.runtime.node_stats().await?;
        let host = match runtime_node_stats {
            None => self.read_host_stats(&containers, scope).await?,
            Some(_) => HostStats::default(),
        };

        let pods = self.kubelet.as_ref().map_or_default(|kubelet| kubelet.table.matching(|_| true));
        let inputs = SummaryInputs {
            at: self.clock.now(),
            since: self.since,
            node: self.kubelet.as_ref().map_or_default(|kubelet| kubelet.config.node_name.clone()),
            runtime_node_stats,
            proc_files: host.proc_files,
            containers,
            pods: pods
                .into_iter()
                .map(|pod| (PodUid::from(pod.summary().pod_ref.uid.as_str()), pod))
                .collect(),
            pod_cgroups: host.pod_cgroups,
            all_pods: host.all_pods,
            disk_stats: details,
        };
        let mut summary = inputs.summary();
        caches.cpu_rates.fill(&mut summary);
        Ok(summary)
    }

    async fn disk_stats(&self) -> Result<DiskStats> {
        let images = self.runtime.images().usage().await?.images;
        let Some(KubeletView { config, table }) = &self.kubelet else {
            return Ok(DiskStats { images, ..DiskStats::default() });
        };
        let disk = disk_usage::root_dir_fs(config).await?;
        let pods = match config.files {
            PodFilesMode::Write => self.pod_disk_usage(config, table).await,
            PodFilesMode::Skip => HashMap::new(),
        };
        let image_disk = Some(image_fs_availability(&*self.runtime.images(), &config.root_dir).await);
        let container_disk = container_fs_availability(&*self.runtime.images()).await;
        Ok(DiskStats { disk, image_disk, container_disk, images, pods })
    }

    async fn pod_disk_usage(
        &self,
        config: &Arc<Config>,
        table: &PodTable,
    ) -> HashMap<PodUid, Arc<PodDiskUsage>> {
        let pods = table.matching(|_| true).iter().map(|pod| pod.summary().pod_ref.clone()).collect();
        self.disks.lock().await.usage(config, pods, self.clock.now()).await
    }

    /// Reads the host's stats, and the cgroup stats of the pods that own the given containers.
    async fn read_host_stats(
        &self,
        containers: &[(CachedContainerInfo, ContainerStats)],
        scope: SummaryScope,
    ) -> Result<HostStats> {
        let (all_pods, queries) = match &self.kubelet {
            Some(KubeletView { config, table }) => {
                (config.cgroup_path(KUBEPODS), cgroup_queries(config, table, containers))
            }
            None => (KUBEPODS.to_owned(), Vec::new()),
        };
        let config = self.kubelet.as_ref().map(|kubelet| Arc::clone(&kubelet.config));

        let task = tokio::task::spawn_blocking(move || {
            let detail = match (scope, config) {
                (SummaryScope::All, Some(config)) => {
                    CgroupDetail::Counters { default_device: cgroups::device_of(&config.root_dir) }
                }
                (SummaryScope::CpuAndMemory, _) | (_, None) => CgroupDetail::Usage,
            };

            let hierarchies = CgroupHierarchies::detect().unwrap_or_default();
            HostStats {
                proc_files: procfs::ProcFiles::read(),
                pod_cgroups: cgroups::read_pods(&hierarchies, queries, &detail),
                all_pods: cgroups::all_pods_usage(&hierarchies, &all_pods),
            }
        });
        task.await.map_err(|error| Error::Failed(error.to_string()))
    }
}

/// Groups containers into one query for each pod. Containers of pods that the kubelet does not have are left out.
fn cgroup_queries(
    config: &Config,
    table: &PodTable,
    containers: &[(CachedContainerInfo, ContainerStats)],
) -> Vec<PodCgroupQuery> {
    let mut queries: HashMap<&str, PodCgroupQuery> = HashMap::new();
    for (info, stats) in containers {
        let Some(pod) = table.get(&info.pod.uid) else { continue };
        let query = queries.entry(&info.pod.uid).or_insert_with(|| PodCgroupQuery {
            uid: PodUid::of(&pod),
            cgroup: config.cgroup_path(&cgroup_parent(&pod)),
            containers: Vec::new(),
            own_network: !host_network(&pod),
        });
        query.containers.push(stats.id.clone());
    }
    queries.into_values().collect()
}
