//! Pod stats from this host's cgroups.

use std::{collections::HashMap, path::Path};

use kube_node_host::cgroup::{Hierarchies, Usage};

use super::machine;
use super::summary::{Cgroup, Interface};
use crate::cgroups::find;
use crate::seam::ContainerId;

/// A pod whose group is looked at.
#[derive(Debug, Clone, Default)]
pub(super) struct Wanted {
    pub(super) uid: String,
    /// Its group's path below each hierarchy's root.
    pub(super) group: String,
    pub(super) containers: Vec<ContainerId>,
    /// Whether it has a network of its own.
    pub(super) own_network: bool,
    /// Where its containers' counters are wanted, the device that they are shown for until they have used one, as `major:minor`.
    pub(super) counted: Option<String>,
}

/// What the groups of a pod and of its containers use, and what came and went on its network.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Found {
    pub(super) pod: Usage,
    pub(super) containers: HashMap<ContainerId, Usage>,
    pub(super) cgroups: HashMap<ContainerId, Cgroup>,
    pub(super) interfaces: Vec<Interface>,
}

/// Looks at the groups of these pods; those that have none are left out.
pub(super) fn look(hierarchies: &Hierarchies, pods: Vec<Wanted>) -> HashMap<String, Found> {
    let found = pods.into_iter().filter_map(|pod| {
        let group = find(hierarchies, &pod.group)?;
        Some((pod.uid.clone(), of_pod(hierarchies, &pod, &group)))
    });
    found.collect()
}

/// What all pods use together.
pub(super) fn all(hierarchies: &Hierarchies, group: &str) -> Option<Usage> {
    find(hierarchies, group).map(|group| hierarchies.usage(&group))
}

fn of_pod(hierarchies: &Hierarchies, pod: &Wanted, group: &str) -> Found {
    let names = hierarchies.inner(group);
    // A container's group has its id for a name, with systemd in the middle of one.
    let of = |id: &ContainerId| Some(format!("{group}/{}", names.iter().find(|name| name.contains(&id.0))?));
    let there: Vec<(&ContainerId, String)> =
        pod.containers.iter().filter_map(|id| Some((id, of(id)?))).collect();
    // Every process of a pod sees the same network; the kernel tells it of each.
    let process = || there.iter().find_map(|(_, group)| hierarchies.procs(group).into_iter().next());
    let devices = pod
        .own_network
        .then(process)
        .flatten()
        .and_then(|pid| std::fs::read_to_string(format!("/proc/{}/net/dev", pid.as_raw_pid())).ok());
    let mut interfaces = machine::interfaces(&devices.unwrap_or_default());
    interfaces.retain(|interface| interface.name != "lo");
    Found {
        pod: hierarchies.usage(group),
        containers: there
            .iter()
            .map(|(id, group)| (ContainerId::clone(id), hierarchies.usage(group)))
            .collect(),
        cgroups: there
            .iter()
            .filter_map(|(id, group)| {
                Some((ContainerId::clone(id), counted(hierarchies, group, pod.counted.as_ref()?)))
            })
            .collect(),
        interfaces,
    }
}

fn counted(hierarchies: &Hierarchies, group: &str, disk: &str) -> Cgroup {
    let mut counters = hierarchies.counters(group);
    if counters.io.is_empty() {
        counters.io.entry(disk.to_owned()).or_default();
    }
    counters.io = counters.io.into_iter().map(|(numbers, io)| (device_name(numbers), io)).collect();
    Cgroup { path: group.to_owned(), memory_limit: hierarchies.usage(group).limit, counters }
}

/// The device of the file system that a path is on, as `major:minor`.
pub(super) fn device_of(path: &Path) -> String {
    let device = path.ancestors().find_map(|path| rustix::fs::stat(path).ok()).map_or(0, |stat| stat.st_dev);
    format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device))
}

/// `/dev/sda` for `8:0`, as dashboards select it.
fn device_name(numbers: String) -> String {
    let facts = std::fs::read_to_string(format!("/sys/dev/block/{numbers}/uevent")).unwrap_or_default();
    facts
        .lines()
        .find_map(|line| line.strip_prefix("DEVNAME="))
        .map_or(numbers, |name| format!("/dev/{name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is found of a pod with the container `c1` whose groups are these.
    fn found(pod: &str, container: &str) -> Option<(u64, Option<u64>)> {
        let root = tempfile::tempdir().expect("a folder");
        let group = root.path().join(pod);
        std::fs::create_dir_all(group.join(container)).expect("a group");
        std::fs::write(group.join("memory.current"), "7").expect("written");
        std::fs::write(group.join(container).join("memory.current"), "5").expect("written");
        let line = format!("30 25 0:26 / {} rw - cgroup2 cgroup2 rw", root.path().display());
        let wanted = Wanted {
            uid: "u-1".into(),
            group: "/kubepods/burstable/podu-1".into(),
            containers: vec![ContainerId("c1".into())],
            own_network: true,
            counted: None,
        };
        let found = look(&Hierarchies::parse(&line), vec![wanted]).remove("u-1")?;
        Some((found.pod.memory, found.containers.values().next().map(|usage| usage.memory)))
    }

    #[test]
    fn groups_are_found_under_the_names_of_either_driver() {
        assert_eq!(found("kubepods/burstable/podu-1", "c1"), Some((7, Some(5))));
        let slices = "kubepods.slice/kubepods-burstable.slice/kubepods-burstable-podu_1.slice";
        assert_eq!(found(slices, "cri-containerd-c1.scope"), Some((7, Some(5))));
        assert_eq!(found("kubepods/burstable/podu-1", "other"), Some((7, None)));
        assert_eq!(found("kubepods/podu-1", "c1"), None);
    }
}
