//! Collects stats from the runtime and the host.

use std::{collections::HashMap, sync::Arc};

use jiff::Timestamp;
use kube_node_host::cgroup::{Hierarchies, Usage};
use tokio::sync::Mutex;

use super::assemble::{Details, Inputs};
use super::disks::{self, Disks, OnDisk};
use super::groups::{self, Found, Wanted};
use super::machine;
use super::rates::Rates;
use super::roster::{Member, Roster};
use super::summary::Summary;
use crate::agent::PodTable;
use crate::cgroups::ALL_PODS;
use crate::config::{Config, Files};
use crate::node::image_fs_left;
use crate::pod::{resources::cgroup_parent, spec::host_network};
use crate::seam::{ContainerFilter, ContainerStats, Runtime};
use crate::{Clock, Error, Result};

/// How much is asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detail {
    CpuAndMemory,
    All,
}

/// Measures a node. Whoever asks while another one is answered waits, but nobody who only asks for CPU and memory waits for files to be counted.
pub(crate) struct Collector {
    runtime: Arc<dyn Runtime>,
    clock: Clock,
    since: Timestamp,
    /// The kubelet's settings and pods, where there is a kubelet.
    agent: Option<(Arc<Config>, PodTable)>,
    memory: Mutex<(Roster, Rates)>,
    disks: Mutex<Disks>,
}

/// What was seen on this machine.
#[derive(Default)]
struct Seen {
    machine: machine::Files,
    groups: HashMap<String, Found>,
    all_pods: Option<Usage>,
}

impl Collector {
    pub(crate) fn new(
        runtime: Arc<dyn Runtime>,
        clock: Clock,
        agent: Option<(Arc<Config>, PodTable)>,
    ) -> Self {
        let since = clock.now();
        Self { runtime, clock, since, agent, memory: Mutex::default(), disks: Mutex::default() }
    }

    /// Asks these plugins about their volumes.
    pub(crate) fn asking(mut self, plugins: crate::volumes::Plugins) -> Self {
        self.disks.get_mut().plugins = plugins;
        self
    }

    /// Makes the next summary count logs and volumes again, instead of using counts that are up to a minute old.
    pub(crate) async fn expire_disk_usage(&self) {
        self.disks.lock().await.expire();
    }

    pub(crate) async fn summary(&self, detail: Detail) -> Result<Summary> {
        let details = match detail {
            Detail::All => Some(self.details().await?),
            Detail::CpuAndMemory => None,
        };
        let everyone = ContainerFilter::default();
        let stats = match detail {
            Detail::All => {
                let _alone = self.disks.lock().await;
                self.runtime.stats(&everyone).await?
            }
            Detail::CpuAndMemory => self.runtime.cpu_and_memory(&everyone).await?,
        };
        let mut memory = self.memory.lock().await;
        let members = memory.0.assign(&*self.runtime, stats).await?;
        let elsewhere = self.runtime.node_stats().await?;
        let seen = match elsewhere {
            None => self.look(&members, detail).await?,
            Some(_) => Seen::default(),
        };
        let pods = self.agent.as_ref().map(|(_, table)| table.those(|_| true)).unwrap_or_default();
        let inputs = Inputs {
            at: self.clock.now(),
            since: self.since,
            node: self.agent.as_ref().map(|(config, _)| config.node_name.clone()).unwrap_or_default(),
            elsewhere,
            machine: seen.machine,
            members,
            pods: pods.into_iter().map(|pod| (pod.outline().whose.uid.clone(), pod)).collect(),
            groups: seen.groups,
            all_pods: seen.all_pods,
            details,
        };
        let mut summary = inputs.summary();
        memory.1.fill(&mut summary);
        Ok(summary)
    }

    async fn details(&self) -> Result<Details> {
        let images = self.runtime.images().usage().await?;
        let Some((config, table)) = &self.agent else { return Ok(Details { images, ..Details::default() }) };
        let disk = disks::own(config).await?;
        let pods = match config.files {
            Files::Write => self.on_disk(config, table).await,
            Files::Skip => HashMap::new(),
        };
        let image_disk = Some(image_fs_left(&*self.runtime.images(), &config.root_dir).await);
        Ok(Details { disk, image_disk, images, pods })
    }

    async fn on_disk(&self, config: &Arc<Config>, table: &PodTable) -> HashMap<String, Arc<OnDisk>> {
        let pods = table.those(|_| true).iter().map(|pod| pod.outline().whose.clone()).collect();
        self.disks.lock().await.look(config, pods, self.clock.now()).await
    }

    /// Looks at the machine, and at the cgroups of the pods that these containers are in.
    async fn look(&self, members: &[(Member, ContainerStats)], detail: Detail) -> Result<Seen> {
        let below_root = |group: &str| {
            self.agent.as_ref().map_or_else(|| group.to_owned(), |(config, _)| config.cgroup(group))
        };
        let all_pods = below_root(ALL_PODS);
        let mut wanted: HashMap<&str, Wanted> = HashMap::new();
        for (member, stats) in members {
            let Some(pod) = self.agent.as_ref().and_then(|(_, table)| table.get(&member.pod.uid)) else {
                continue;
            };
            let of_pod = wanted.entry(&member.pod.uid).or_insert_with(|| Wanted {
                uid: member.pod.uid.clone(),
                group: below_root(&cgroup_parent(&pod)),
                containers: Vec::new(),
                own_network: !host_network(&pod),
                counted: None,
            });
            of_pod.containers.push(stats.id.clone());
        }
        let mut wanted: Vec<Wanted> = wanted.into_values().collect();
        let root =
            self.agent.as_ref().filter(|_| detail == Detail::All).map(|(config, _)| config.root_dir.clone());
        let look = move || {
            let disk = root.as_deref().map(groups::device_of);
            wanted.iter_mut().for_each(|pod| pod.counted.clone_from(&disk));
            let hierarchies = Hierarchies::detect().unwrap_or_default();
            Seen {
                machine: machine::Files::read(),
                groups: groups::look(&hierarchies, wanted),
                all_pods: groups::all(&hierarchies, &all_pods),
            }
        };
        tokio::task::spawn_blocking(look).await.map_err(|error| Error::Failed(error.to_string()))
    }
}
