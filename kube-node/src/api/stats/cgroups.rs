//! Pod stats from this host's cgroups.

use std::{collections::HashMap, path::Path};

use kube_node_host::cgroup::{CgroupHierarchies, CgroupUsage, Pressure, SwapUsage};

use super::procfs;
use super::summary::{ContainerCgroupStats, InterfaceStats};
use crate::{pod::uid::PodUid, resources::cgroups::find_cgroup, seam::ContainerId};

/// Identifies a pod whose cgroup stats are to be read.
#[derive(Debug, Clone, Default)]
pub(super) struct PodCgroupQuery {
    pub(super) uid: PodUid,
    /// The path of the pod's cgroup, relative to each hierarchy's root.
    pub(super) cgroup: String,
    pub(super) containers: Vec<ContainerId>,
    /// Whether the pod has its own network namespace.
    pub(super) own_network: bool,
}

/// Selects how much is read from each container's cgroup.
#[derive(Debug)]
pub(super) enum CgroupDetail {
    /// Only a [`CgroupSample`].
    Usage,
    /// Also the detailed counters, such as those of throttling and block I/O.
    Counters {
        /// The block device (`major:minor`) under which a container's I/O is reported until it has done any.
        default_device: String,
    },
}

/// The measurements of one cgroup.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct CgroupSample {
    pub(super) usage: CgroupUsage,
    pub(super) swap: Option<SwapUsage>,
    pub(super) pressure: Pressure,
}

impl CgroupSample {
    fn read(hierarchies: &CgroupHierarchies, cgroup: &str) -> Self {
        Self {
            usage: hierarchies.usage(cgroup),
            swap: hierarchies.swap_usage(cgroup),
            pressure: hierarchies.pressure(cgroup),
        }
    }
}

/// The cgroup usage of a pod and its containers, and the pod's network counters.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct PodCgroupStats {
    pub(super) pod: CgroupSample,
    pub(super) containers: HashMap<ContainerId, CgroupSample>,
    pub(super) cgroups: HashMap<ContainerId, ContainerCgroupStats>,
    pub(super) interfaces: Vec<InterfaceStats>,
}

/// Reads the cgroup stats of `pods`, by UID. Pods without a cgroup are omitted.
pub(super) fn read_pods(
    hierarchies: &CgroupHierarchies,
    pods: Vec<PodCgroupQuery>,
    detail: &CgroupDetail,
) -> HashMap<PodUid, PodCgroupStats> {
    let stats = pods.into_iter().filter_map(|pod| {
        let cgroup = find_cgroup(hierarchies, &pod.cgroup)?;
        Some((pod.uid.clone(), read_pod(hierarchies, &pod, &cgroup, detail)))
    });
    stats.collect()
}

/// Returns the usage of the cgroup that contains all pods.
pub(super) fn all_pods_usage(hierarchies: &CgroupHierarchies, cgroup: &str) -> Option<CgroupSample> {
    find_cgroup(hierarchies, cgroup).map(|cgroup| CgroupSample::read(hierarchies, &cgroup))
}

fn read_pod(
    hierarchies: &CgroupHierarchies,
    pod: &PodCgroupQuery,
    cgroup: &str,
    detail: &CgroupDetail,
) -> PodCgroupStats {
    let names = hierarchies.children(cgroup);
    let mut containers = Vec::new();
    for id in &pod.containers {
        // A container's cgroup is named after its ID. With the systemd driver, the ID is part of a longer name.
        if let Some(name) = names.iter().find(|name| name.contains(&id.0)) {
            containers.push((id, format!("{cgroup}/{name}")));
        }
    }

    let mut stats = PodCgroupStats { pod: CgroupSample::read(hierarchies, cgroup), ..Default::default() };

    // All processes of a pod share one network namespace, so `/proc/PID/net/dev` of any of them will do.
    if pod.own_network
        && let Some(pid) =
            containers.iter().find_map(|(_, cgroup)| hierarchies.procs(cgroup).into_iter().next())
        && let Ok(net_dev) = std::fs::read_to_string(format!("/proc/{}/net/dev", pid.as_raw_pid()))
    {
        stats.interfaces = procfs::parse_net_dev(&net_dev);
        stats.interfaces.retain(|interface| interface.name != "lo");
    }

    for (id, cgroup) in containers {
        stats.containers.insert(id.clone(), CgroupSample::read(hierarchies, &cgroup));
        if let CgroupDetail::Counters { default_device } = detail {
            stats.cgroups.insert(id.clone(), read_counters(hierarchies, &cgroup, default_device));
        }
    }
    stats
}

fn read_counters(hierarchies: &CgroupHierarchies, cgroup: &str, disk: &str) -> ContainerCgroupStats {
    let mut counters = hierarchies.counters(cgroup);
    if counters.io.is_empty() {
        counters.io.entry(disk.to_owned()).or_default();
    }
    counters.io = counters.io.into_iter().map(|(numbers, io)| (device_name(numbers), io)).collect();
    ContainerCgroupStats { path: cgroup.to_owned(), memory_limit: hierarchies.usage(cgroup).limit, counters }
}

/// Returns the device of the filesystem that holds `path`, as `major:minor`.
pub(super) fn device_of(path: &Path) -> String {
    let device = path.ancestors().find_map(|path| rustix::fs::stat(path).ok()).map_or(0, |stat| stat.st_dev);
    format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device))
}

/// Maps a device number such as `8:0` to its path such as `/dev/sda`, which dashboards select on.
fn device_name(numbers: String) -> String {
    let uevent = std::fs::read_to_string(format!("/sys/dev/block/{numbers}/uevent")).unwrap_or_default();
    uevent
        .lines()
        .find_map(|line| line.strip_prefix("DEVNAME="))
        .map_or(numbers, |name| format!("/dev/{name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates the given pod and container cgroups, and returns the memory usage read for the pod and its
    /// container `c1`.
    fn memory_usage(pod: &str, container: &str) -> Option<(u64, Option<u64>)> {
        let root = tempfile::tempdir().expect("a folder");
        let cgroup = root.path().join(pod);
        std::fs::create_dir_all(cgroup.join(container)).expect("a group");
        std::fs::write(cgroup.join("memory.current"), "7").expect("written");
        std::fs::write(cgroup.join(container).join("memory.current"), "5").expect("written");
        let line = format!("30 25 0:26 / {} rw - cgroup2 cgroup2 rw", root.path().display());
        let query = PodCgroupQuery {
            uid: "u-1".into(),
            cgroup: "/kubepods/burstable/podu-1".into(),
            containers: vec![ContainerId("c1".into())],
            own_network: true,
        };
        let stats =
            read_pods(&CgroupHierarchies::parse(&line), vec![query], &CgroupDetail::Usage).remove("u-1")?;
        Some((stats.pod.usage.memory, stats.containers.values().next().map(|sample| sample.usage.memory)))
    }

    #[test]
    fn pod_cgroups_are_found_with_cgroupfs_and_systemd_names() {
        assert_eq!(memory_usage("kubepods/burstable/podu-1", "c1"), Some((7, Some(5))));
        let slices = "kubepods.slice/kubepods-burstable.slice/kubepods-burstable-podu_1.slice";
        assert_eq!(memory_usage(slices, "cri-containerd-c1.scope"), Some((7, Some(5))));
        assert_eq!(memory_usage("kubepods/burstable/podu-1", "other"), Some((7, None)));
        assert_eq!(memory_usage("kubepods/podu-1", "c1"), None);
    }
}
