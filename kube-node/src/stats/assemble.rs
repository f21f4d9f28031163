//! Assembles collected stats into a summary.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use jiff::Timestamp;
use k8s_openapi::api::core::v1 as api;
use kube_node_host::cgroup::Usage;
use kube_node_host::usage::Content;

use super::disks::{Counted, OnDisk};
use super::groups::Found;
use super::machine::Files;
use super::roster::Member;
use super::summary::{
    Claim, Container, Cpu, Disk, Memory, Network, Node, Pod, ProcessCount, RuntimeDisks, Summary, Used,
    Volume,
};
use crate::node::Left;
use crate::pod::kept::Kept;
use crate::seam::{ContainerStats, FsUsage, NodeStats};
use crate::volumes::claim_name;

/// Everything that was measured at a moment.
#[derive(Debug, Clone, Default)]
pub(super) struct Inputs {
    pub(super) at: Timestamp,
    /// Since when the node is looked at.
    pub(super) since: Timestamp,
    pub(super) node: String,
    /// The node, where it is not this machine.
    pub(super) elsewhere: Option<NodeStats>,
    pub(super) machine: Files,
    pub(super) members: Vec<(Member, ContainerStats)>,
    /// The kubelet's pods by uid.
    pub(super) pods: HashMap<String, Kept>,
    /// What their cgroups say, and that of all of them.
    pub(super) groups: HashMap<String, Found>,
    pub(super) all_pods: Option<Usage>,
    /// What takes longer to find out; none where only CPU and memory are asked for.
    pub(super) details: Option<Details>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Details {
    /// Bytes and inodes of the node's file system.
    pub(super) disk: [Left; 2],
    /// The image file system, if it was measured separately.
    pub(super) image_disk: Option<[Left; 2]>,
    pub(super) images: FsUsage,
    pub(super) pods: HashMap<String, Arc<OnDisk>>,
}

impl Inputs {
    pub(super) fn summary(&self) -> Summary {
        let mut pods = BTreeMap::new();
        for (member, stats) in &self.members {
            let containers: &mut Vec<_> = pods.entry(&member.pod).or_default();
            containers.push((member, stats));
        }
        Summary { node: self.node(), pods: pods.into_values().filter_map(|one| self.pod(&one)).collect() }
    }

    fn node(&self) -> Node {
        let used = match &self.elsewhere {
            Some(node) => used(node.at, node.cpu_nanos, node.memory_working_set),
            None => self.machine.used(self.at),
        };
        let start_time = if self.elsewhere.is_some() { self.since } else { self.machine.start() };
        let all_pods = self.all_pods.map(|usage| Container {
            name: "pods".to_owned(),
            start_time,
            used: of_group(self.at, &usage),
            ..Container::default()
        });
        let mut node = Node {
            node_name: self.node.clone(),
            system_containers: all_pods.into_iter().collect(),
            start_time,
            used,
            ..Node::default()
        };
        if let Some(details) = &self.details {
            let whole = self.disk(&details.disk, None);
            let images = Content { bytes: details.images.used_bytes, files: details.images.inodes_used };
            node.network = self.machine.network(self.at);
            node.fs = Some(whole);
            let image_fs = self.disk(&details.image_disk.unwrap_or(details.disk), Some(images));
            node.runtime = Some(RuntimeDisks { image_fs, container_fs: whole });
            node.rlimit = self.machine.processes(self.at);
        }
        node
    }

    /// A file system with what something uses of it; of all that is used without.
    fn disk(&self, [bytes, inodes]: &[Left; 2], content: Option<Content>) -> Disk {
        let used = |left: &Left| left.all.saturating_sub(left.free);
        let content = content.unwrap_or(Content { bytes: used(bytes), files: used(inodes) });
        Disk {
            time: self.at,
            available_bytes: bytes.free,
            capacity_bytes: bytes.all,
            used_bytes: content.bytes,
            inodes_free: inodes.free,
            inodes: inodes.all,
            inodes_used: (content.files > 0).then_some(content.files),
        }
    }

    fn pod(&self, members: &[(&Member, &ContainerStats)]) -> Option<Pod> {
        let (first, _) = members.first()?;
        let uid = &first.pod.uid;
        let (group, known) = (self.groups.get(uid), self.pods.get(uid));
        let started = known.and_then(|pod| pod.outline().started);
        let first_start = members.iter().map(|(member, _)| member.start).min().unwrap_or_default();
        let processes: u64 = members.iter().map(|(_, stats)| stats.pids).sum();
        let mut pod = Pod {
            pod_ref: first.pod.clone(),
            // What the API server knows of the start may come later than the start.
            start_time: started.map_or(first_start, |started| started.min(first_start)),
            containers: members.iter().map(|(member, stats)| self.container(member, stats)).collect(),
            ..Pod::default()
        };
        pod.used = match group.filter(|group| group.pod.cpu_nanos > 0) {
            Some(group) => of_group(self.at, &group.pod),
            None => {
                let sum = |of: fn(&ContainerStats) -> u64| members.iter().map(|(_, stats)| of(stats)).sum();
                used(self.at, sum(|stats| stats.cpu_nanos), sum(|stats| stats.memory_working_set))
            }
        };
        if let Some(details) = &self.details {
            let processes = group.map_or(processes, |group| group.pod.pids);
            pod.processes = (processes > 0).then_some(ProcessCount { process_count: processes });
            pod.network = group.and_then(|group| {
                let main = group.interfaces.first()?.clone();
                Some(Network { time: self.at, main, interfaces: group.interfaces.clone() })
            });
            self.add_disks(&mut pod, known.map(Kept::get).as_deref(), details);
        }
        Some(pod)
    }

    fn container(&self, member: &Member, stats: &ContainerStats) -> Container {
        let mut container = Container {
            name: member.name.clone(),
            start_time: member.start,
            used: used(stats.at, stats.cpu_nanos, stats.memory_working_set),
            id: stats.id.0.clone(),
            image: member.image.clone(),
            cgroup: self.groups.get(&member.pod.uid).and_then(|group| group.cgroups.get(&stats.id)).cloned(),
            ..Container::default()
        };
        let group = self.groups.get(&member.pod.uid).and_then(|group| group.containers.get(&stats.id));
        if let Some(memory) = &mut container.used.memory {
            memory.rss_bytes = Some(stats.memory_rss);
            if let Some(group) = group {
                let more = memory_of(self.at, group);
                *memory = Memory {
                    working_set_bytes: memory.working_set_bytes,
                    rss_bytes: memory.rss_bytes,
                    time: memory.time,
                    ..more
                };
            }
        }
        if let Some(details) = &self.details {
            let logs = details.pods.get(&member.pod.uid).and_then(|pod| pod.logs.get(&member.name));
            let written = Content { bytes: stats.fs_used, files: 0 };
            container.rootfs = Some(self.disk(&details.disk, Some(written)));
            container.logs = Some(self.disk(&details.disk, Some(logs.copied().unwrap_or_default())));
        }
        container
    }

    fn add_disks(&self, pod: &mut Pod, known: Option<&api::Pod>, details: &Details) {
        let counted = details.pods.get(&pod.pod_ref.uid).map_or(&[][..], |on_disk| &on_disk.volumes);
        let spec = |name: &str| {
            let volumes = known?.spec.as_ref()?.volumes.as_ref()?;
            volumes.iter().find(|volume| volume.name == name)
        };
        let mut own = Content::default();
        for Counted { name, content, left } in counted {
            let volume = spec(name);
            let claim = known.zip(volume).and_then(|(known, volume)| claim_name(known, volume));
            let claim = claim.map(|(name, _)| Claim { name, namespace: pod.pod_ref.namespace.clone() });
            pod.volume.push(Volume { disk: self.disk(left, Some(*content)), name: name.clone(), claim });
            if volume.is_some_and(is_on_the_nodes_disk) {
                own = own + *content;
            }
        }
        let disks = pod.containers.iter().flat_map(|one| [one.rootfs, one.logs]).flatten();
        own = disks.fold(own, |sum, disk| {
            sum + Content { bytes: disk.used_bytes, files: disk.inodes_used.unwrap_or(0) }
        });
        pod.ephemeral_storage = Some(self.disk(&details.disk, Some(own)));
    }
}

/// Whether a volume counts as the pod's own use of the node's disk.
fn is_on_the_nodes_disk(volume: &api::Volume) -> bool {
    let empty = volume.empty_dir.as_ref();
    volume.config_map.is_some()
        || empty.is_some_and(|dir| dir.medium.as_deref().unwrap_or_default().is_empty())
}

fn used(time: Timestamp, cpu: u64, memory: u64) -> Used {
    Used {
        cpu: Some(Cpu { time, usage_nano_cores: None, usage_core_nano_seconds: cpu }),
        memory: Some(Memory { time, working_set_bytes: memory, ..Memory::default() }),
    }
}

fn memory_of(time: Timestamp, group: &Usage) -> Memory {
    Memory {
        time,
        available_bytes: group.limit.map(|limit| limit.saturating_sub(group.working_set)),
        usage_bytes: Some(group.memory),
        working_set_bytes: group.working_set,
        rss_bytes: Some(group.rss),
        page_faults: Some(group.faults[0]),
        major_page_faults: Some(group.faults[1]),
    }
}

fn of_group(time: Timestamp, group: &Usage) -> Used {
    Used { memory: Some(memory_of(time, group)), ..used(time, group.cpu_nanos, 0) }
}
