//! Assembles collected node, pod and container stats into a Summary API response.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use jiff::Timestamp;
use k8s_openapi::api::core::v1 as api;
use kube_node_host::cgroup::CgroupUsage;
use kube_node_host::usage::DirUsage;

use super::cgroups::{CgroupSample, PodCgroupStats};
use super::container_cache::CachedContainerInfo;
use super::disk_usage::{PodDiskUsage, VolumeDiskUsage};
use super::procfs::ProcFiles;
use super::summary::{
    ContainerSummary, CpuMemoryStats, CpuStats, FsStats, MemoryStats, NetworkStats, NodeSummary, PodSummary,
    ProcessStats, PvcReference, RuntimeStats, Summary, SwapStats, VolumeSummary,
};
use crate::{
    host::availability::FsAvailability,
    pod::{stored::CompressiblePod, uid::PodUid},
    seam::{ContainerStats, FsUsage, NodeStats},
    storage::volumes::{claim_name, is_ephemeral_storage},
};

/// All raw measurements from which one Summary API response is built.
#[derive(Debug, Clone, Default)]
pub(super) struct SummaryInputs {
    pub(super) at: Timestamp,
    /// The time when stats collection for the node started.
    pub(super) since: Timestamp,
    pub(super) node: String,
    /// The node's stats as reported by the runtime, if the node is not this machine.
    pub(super) runtime_node_stats: Option<NodeStats>,
    pub(super) proc_files: ProcFiles,
    pub(super) containers: Vec<(CachedContainerInfo, ContainerStats)>,
    /// The kubelet's pods, by UID.
    pub(super) pods: HashMap<PodUid, CompressiblePod>,
    /// The cgroup stats of each pod, and the usage of the cgroup that contains all pods.
    pub(super) pod_cgroups: HashMap<PodUid, PodCgroupStats>,
    pub(super) all_pods: Option<CgroupSample>,
    /// The disk stats, which are slower to collect. `None` if only CPU and memory were requested.
    pub(super) disk_stats: Option<DiskStats>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct DiskStats {
    /// The capacity and free space of the node's filesystem, in bytes and inodes.
    pub(super) disk: FsAvailability,
    /// The image filesystem, if it was measured separately.
    pub(super) image_disk: Option<FsAvailability>,
    /// The filesystem of the writable layers, if it is not the image filesystem.
    pub(super) container_disk: Option<FsAvailability>,
    pub(super) images: FsUsage,
    pub(super) pods: HashMap<PodUid, Arc<PodDiskUsage>>,
}

impl DiskStats {
    fn container_fs(&self) -> FsAvailability {
        self.container_disk.or(self.image_disk).unwrap_or(self.disk)
    }
}

impl SummaryInputs {
    pub(super) fn summary(&self) -> Summary {
        let mut pods = BTreeMap::new();
        for (info, stats) in &self.containers {
            let containers: &mut Vec<_> = pods.entry(&info.pod).or_default();
            containers.push((info, stats));
        }
        Summary { node: self.node(), pods: pods.into_values().filter_map(|one| self.pod(&one)).collect() }
    }

    fn node(&self) -> NodeSummary {
        let used = match &self.runtime_node_stats {
            Some(node) => cpu_and_memory(node.at, node.cpu_nanos, node.memory_working_set),
            None => self.proc_files.cpu_and_memory(self.at),
        };
        let start_time =
            if self.runtime_node_stats.is_some() { self.since } else { self.proc_files.boot_time() };
        let all_pods = self.all_pods.map(|usage| ContainerSummary {
            name: "pods".to_owned(),
            start_time,
            used: cgroup_cpu_and_memory(self.at, &usage),
            ..ContainerSummary::default()
        });
        let mut node = NodeSummary {
            node_name: self.node.clone(),
            system_containers: all_pods.into_iter().collect(),
            start_time,
            used,
            ..NodeSummary::default()
        };
        if let Some(details) = &self.disk_stats {
            let node_fs = self.fs_stats(&details.disk, None);
            let images = DirUsage { bytes: details.images.used_bytes, files: details.images.inodes_used };
            node.network = self.proc_files.network(self.at);
            node.fs = Some(node_fs);
            let image_fs = self.fs_stats(&details.image_disk.unwrap_or(details.disk), Some(images));
            let container_fs = self.fs_stats(&details.container_fs(), None);
            node.runtime = Some(RuntimeStats { image_fs, container_fs });
            node.rlimit = self.proc_files.rlimit(self.at);
        }
        node
    }

    /// Builds the stats of a filesystem. The used bytes and inodes come from `content`, or from the whole
    /// filesystem if it is `None`. Zero inodes are left out, since they may not have been counted, as for a
    /// container's writable layer.
    fn fs_stats(&self, filesystem: &FsAvailability, content: Option<DirUsage>) -> FsStats {
        let FsAvailability { bytes, inodes } = filesystem;
        let content = content.unwrap_or(DirUsage {
            bytes: bytes.capacity.saturating_sub(bytes.available),
            files: inodes.capacity.saturating_sub(inodes.available),
        });

        FsStats {
            time: self.at,
            available_bytes: bytes.available,
            capacity_bytes: bytes.capacity,
            used_bytes: content.bytes,
            inodes_free: inodes.available,
            inodes: inodes.capacity,
            inodes_used: if content.files > 0 { Some(content.files) } else { None },
        }
    }

    /// Builds the stats of the pod that has these containers, or returns `None` if there are none.
    fn pod(&self, containers: &[(&CachedContainerInfo, &ContainerStats)]) -> Option<PodSummary> {
        let (first, _) = containers.first()?;
        let uid = first.pod.uid.as_str();
        let cgroup = self.pod_cgroups.get(uid);
        let api_pod = self.pods.get(uid);

        // The pod's `startTime` in the API may be later than its first container's start.
        let started = api_pod.and_then(|pod| pod.summary().start_time);
        let first_start = containers.iter().map(|(info, _)| info.start).min().unwrap_or_default();
        let start_time = started.map_or(first_start, |started| started.min(first_start));

        // A cgroup without any CPU time has not accounted for the pod's containers, so their sum is used instead.
        let accounting_cgroup = cgroup.filter(|cgroup| cgroup.pod.usage.cpu_nanos > 0);
        let used = match accounting_cgroup {
            Some(cgroup) => cgroup_cpu_and_memory(self.at, &cgroup.pod),
            None => {
                let cpu_nanos = containers.iter().map(|(_, stats)| stats.cpu_nanos).sum();
                let working_set = containers.iter().map(|(_, stats)| stats.memory_working_set).sum();
                cpu_and_memory(self.at, cpu_nanos, working_set)
            }
        };

        let mut pod = PodSummary {
            pod_ref: first.pod.clone(),
            start_time,
            containers: containers.iter().map(|(info, stats)| self.container(info, stats)).collect(),
            used,
            ..PodSummary::default()
        };
        // A request for only CPU and memory gets nothing more.
        let Some(details) = &self.disk_stats else { return Some(pod) };

        let process_count: u64 = match cgroup {
            Some(cgroup) => cgroup.pod.usage.pids,
            None => containers.iter().map(|(_, stats)| stats.pids).sum(),
        };
        if process_count > 0 {
            pod.processes = Some(ProcessStats { process_count });
        }
        if let Some(cgroup) = cgroup
            && let Some(main) = cgroup.interfaces.first()
        {
            pod.network = Some(NetworkStats {
                time: self.at,
                main: main.clone(),
                interfaces: cgroup.interfaces.clone(),
            });
        }
        self.add_storage_stats(&mut pod, api_pod.map(CompressiblePod::get).as_deref(), details);
        Some(pod)
    }

    fn container(&self, info: &CachedContainerInfo, stats: &ContainerStats) -> ContainerSummary {
        let pod_cgroup = self.pod_cgroups.get(info.pod.uid.as_str());
        let cgroup = pod_cgroup.and_then(|pod| pod.containers.get(&stats.id));

        // The runtime's figures take precedence. The cgroup adds those that the runtime does not report.
        let mut used = cpu_and_memory(stats.at, stats.cpu_nanos, stats.memory_working_set);
        used.memory = Some(MemoryStats {
            time: stats.at,
            working_set_bytes: stats.memory_working_set,
            rss_bytes: Some(stats.memory_rss),
            ..cgroup.map_or_default(|cgroup| cgroup_memory_stats(self.at, &cgroup.usage))
        });
        if let Some(cgroup) = cgroup {
            add_swap_and_pressure(&mut used, self.at, cgroup);
        }

        let mut container = ContainerSummary {
            name: info.name.clone(),
            start_time: info.start,
            used,
            id: stats.id.0.clone(),
            image: info.image.clone(),
            cgroup: pod_cgroup.and_then(|pod| pod.cgroups.get(&stats.id)).cloned(),
            ..ContainerSummary::default()
        };
        if let Some(details) = &self.disk_stats {
            let logs = details.pods.get(info.pod.uid.as_str()).and_then(|pod| pod.logs.get(&info.name));
            let written = DirUsage { bytes: stats.writable_layer.used_bytes, files: 0 };
            container.rootfs = Some(self.fs_stats(&details.container_fs(), Some(written)));
            container.logs = Some(self.fs_stats(&details.disk, Some(logs.copied().unwrap_or_default())));
        }
        container
    }

    /// Adds the stats of a pod's volumes, and its ephemeral storage: the volumes that count as such, and its
    /// containers' writable layers and logs.
    fn add_storage_stats(&self, pod: &mut PodSummary, api_pod: Option<&api::Pod>, details: &DiskStats) {
        let volume_usage =
            details.pods.get(pod.pod_ref.uid.as_str()).map_or(&[][..], |on_disk| &on_disk.volumes);
        let mut ephemeral = DirUsage::default();

        for VolumeDiskUsage { name, content, filesystem } in volume_usage {
            let mut claim = None;
            if let Some(api_pod) = api_pod
                && let Some(volume) = find_volume(api_pod, name)
            {
                claim = claim_name(api_pod, volume)
                    .map(|name| PvcReference { name, namespace: pod.pod_ref.namespace.clone() });
                if is_ephemeral_storage(volume) {
                    ephemeral = ephemeral + *content;
                }
            }

            let disk = self.fs_stats(filesystem, Some(*content));
            pod.volume.push(VolumeSummary { disk, name: name.clone(), claim });
        }

        for disk in pod.containers.iter().flat_map(|container| [container.rootfs, container.logs]).flatten() {
            ephemeral = ephemeral + DirUsage { bytes: disk.used_bytes, files: disk.inodes_used.unwrap_or(0) };
        }
        pod.ephemeral_storage = Some(self.fs_stats(&details.disk, Some(ephemeral)));
    }
}

fn find_volume<'a>(pod: &'a api::Pod, name: &str) -> Option<&'a api::Volume> {
    pod.spec.as_ref()?.volumes.as_ref()?.iter().find(|volume| volume.name == name)
}

fn cpu_and_memory(time: Timestamp, cpu: u64, memory: u64) -> CpuMemoryStats {
    CpuMemoryStats {
        cpu: Some(CpuStats { time, usage_core_nano_seconds: cpu, ..CpuStats::default() }),
        memory: Some(MemoryStats { time, working_set_bytes: memory, ..MemoryStats::default() }),
        ..CpuMemoryStats::default()
    }
}

fn cgroup_memory_stats(time: Timestamp, cgroup: &CgroupUsage) -> MemoryStats {
    MemoryStats {
        time,
        available_bytes: cgroup.limit.map(|limit| limit.saturating_sub(cgroup.working_set)),
        usage_bytes: Some(cgroup.memory),
        working_set_bytes: cgroup.working_set,
        rss_bytes: Some(cgroup.rss),
        page_faults: Some(cgroup.page_faults),
        major_page_faults: Some(cgroup.major_page_faults),
        psi: None,
    }
}

fn cgroup_cpu_and_memory(time: Timestamp, cgroup: &CgroupSample) -> CpuMemoryStats {
    let memory = Some(cgroup_memory_stats(time, &cgroup.usage));
    let mut stats = CpuMemoryStats { memory, ..cpu_and_memory(time, cgroup.usage.cpu_nanos, 0) };
    add_swap_and_pressure(&mut stats, time, cgroup);
    stats
}

fn add_swap_and_pressure(stats: &mut CpuMemoryStats, time: Timestamp, cgroup: &CgroupSample) {
    stats.set_pressure(time, cgroup.pressure);
    stats.swap = cgroup.swap.map(|swap| SwapStats {
        time,
        swap_available_bytes: swap.limit.map(|limit| limit.saturating_sub(swap.used)),
        swap_usage_bytes: swap.used,
    });
}
