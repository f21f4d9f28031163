//! Holds the node's assignments of CPUs and memory, and checkpoints them.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::Arc,
};

use k8s_openapi::api::core::v1::Pod;
use kube_node_host::files::{read_json, write_json};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use super::layout::Layout;
use super::plan::{Assignment, Assignments, PodPlan, Rejection, exclusive_cpus, plan};
use super::{DeviceInventory, MemoryBlock};
use crate::{
    Config, CpuManagerPolicy, Error, MemoryManagerPolicy, PodFilesMode, Result,
    host::{
        blocking::blocking,
        cpu_set::{CpuSet, format_list},
        topology::{Topology, read_nodes},
    },
    pod::uid::PodUid,
    seam::{ContainerId, Resources},
    state::{
        metrics::CpuPools,
        termination_stages::{PodTerminationStage, PodTerminationTracker},
    },
};

const CHECKPOINT_FILE: &str = "resource_managers.json";
/// The `cpu_quota` that lifts a cgroup's CFS quota.
pub(crate) const NO_CPU_QUOTA: i64 = -1;

/// The contents of the checkpoint file: the assignments, and the policies under which they were made.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Checkpoint {
    cpu_manager: CpuManagerPolicy,
    memory_manager: MemoryManagerPolicy,
    pods: Assignments,
}

#[derive(Debug, Default)]
struct State {
    pods: Assignments,
    /// The UIDs of pods from the checkpoint that have had no worker yet.
    restored: BTreeSet<PodUid>,
}

/// The state of the CPU and memory managers.
#[derive(Debug)]
pub(crate) struct ResourceManager {
    pub(super) layout: Layout,
    state: Mutex<State>,
    /// The checkpoint's path, locked while it is written. A simulated node has none.
    checkpoint: Option<Mutex<PathBuf>>,
    /// Held from planning a pod until its assignments and devices are recorded.
    pub(crate) admission: tokio::sync::Mutex<()>,
    /// The cpusets that running containers were last given, locked while they are updated.
    pub(crate) applied: tokio::sync::Mutex<BTreeMap<ContainerId, Resources>>,
    /// Notified when the assignments change.
    pub(crate) changed: Notify,
}

impl ResourceManager {
    /// Reads the topology and the checkpoint if a policy needs them. Fails with `Invalid` if the policies do
    /// not suit the machine. Does blocking I/O.
    pub(crate) fn open(config: &Config) -> Result<Self> {
        let policies = &config.resource_policies;
        let pins = policies.pins_cpus() || policies.pins_memory();
        let needs_topology = pins || policies.aligns() || !policies.reserved_cpus.is_empty();
        let topology = match &policies.topology {
            Some(configured) => configured.clone(),
            None if needs_topology => Topology::read(Path::new("/")),
            None => Topology::default(),
        };
        let layout = Layout::new(config, topology)?;

        let mut pods = Assignments::new();
        let mut checkpoint = None;
        if pins && config.files == PodFilesMode::Write {
            let path = config.root_dir.join(CHECKPOINT_FILE);
            if let Some(saved) = read_json(&path).map_err(Error::io(format!("read {}", path.display())))? {
                pods = restore(&layout, saved);
            }
            checkpoint = Some(Mutex::new(path));
        }

        Ok(Self {
            layout,
            state: Mutex::new(State { restored: pods.keys().cloned().collect(), pods }),
            checkpoint,
            admission: Default::default(),
            applied: Default::default(),
            changed: Notify::new(),
        })
    }

    /// Returns the CPU capacity in millicores if CPUs are reserved by ID. It counts all online CPUs, since the
    /// kubelet's own process is then often confined to the reserved ones.
    pub(crate) fn cpu_capacity(&self) -> Option<i64> {
        if self.layout.reserved_cpus.is_empty() {
            return None;
        }
        Some(self.layout.topology.cpus.len() as i64 * 1000)
    }

    pub(crate) fn allocatable_cpus(&self) -> CpuSet {
        self.layout.allocatable_cpus()
    }

    pub(crate) fn allocatable_memory(&self) -> Vec<MemoryBlock> {
        self.current_layout().allocatable_memory()
    }

    /// Returns the layout with the present huge page pools, which an administrator can resize at any time.
    fn current_layout(&self) -> Layout {
        let mut layout = self.layout.clone();
        if layout.policies.pins_memory() && layout.policies.topology.is_none() {
            let mut nodes = read_nodes(Path::new("/"));
            nodes.retain(|id, _| layout.topology.nodes.contains_key(id));
            layout.topology.nodes = nodes;
        }
        layout
    }

    /// Returns a container's assignment, which is empty if it has none.
    pub(crate) fn assignment(&self, uid: &str, container: &str) -> Assignment {
        let state = self.state.lock();
        let mut all = state.pods.get(uid).into_iter().flatten();
        all.find(|assignment| assignment.container == container).cloned().unwrap_or_default()
    }

    pub(crate) fn is_assigned(&self, uid: &str) -> bool {
        self.state.lock().pods.contains_key(uid)
    }

    pub(crate) fn has_exclusive_cpus(&self, uid: &str) -> bool {
        self.state.lock().pods.get(uid).into_iter().flatten().any(|assignment| !assignment.cpus.is_empty())
    }

    /// Returns a container's cpuset, as an update of its resources. Exclusive CPUs come without a CFS quota,
    /// which could only throttle the container below what it owns.
    pub(crate) fn cpuset(&self, uid: &str, container: &str) -> Resources {
        let Assignment { cpus, memory, .. } = self.assignment(uid, container);
        let cpuset_mems = format_list(&memory.nodes.ids().collect());
        let mut resources = Resources { cpuset_mems, ..Resources::default() };

        if !cpus.is_empty() {
            resources.cpuset_cpus = format_list(&cpus);
            resources.cpu_quota = Some(NO_CPU_QUOTA);
        } else if self.layout.policies.pins_cpus() {
            let exclusive = exclusive_cpus(&self.state.lock().pods);
            resources.cpuset_cpus = format_list(&self.layout.shared_pool(&exclusive));
        }
        resources
    }

    /// Returns the sizes of the shared and exclusive CPU pools, for the metrics.
    pub(crate) fn cpu_pools(&self) -> CpuPools {
        let layout = &self.layout;
        let exclusive = exclusive_cpus(&self.state.lock().pods);
        let by_node = layout.topology.groups(&exclusive, |cpu| cpu.node);

        let nodes = layout.topology.nodes.keys();
        CpuPools {
            shared: layout.shared_pool(&exclusive).len(),
            exclusive: nodes.map(|node| (*node, by_node.get(node).map_or(0, CpuSet::len))).collect(),
        }
    }

    /// Places a pod beside all others, without recording the result.
    pub(crate) fn plan(&self, uid: &str, pod: &Pod, devices: DeviceInventory) -> Result<PodPlan, Rejection> {
        let mut others = self.state.lock().pods.clone();
        others.remove(uid);
        plan(&self.current_layout(), &others, pod, devices)
    }

    /// Records a pod's assignments. They are undone if the checkpoint cannot be written, since the next kubelet
    /// would give them to another pod.
    pub(crate) async fn record(self: &Arc<Self>, uid: &str, assignments: Vec<Assignment>) -> Result<()> {
        if assignments.is_empty() {
            return Ok(());
        }
        self.state.lock().pods.insert(PodUid::from(uid), assignments);
        self.changed.notify_one();

        let saved = self.save().await;
        if saved.is_err() {
            self.retain(|other| other != uid);
        }
        saved
    }

    /// Releases the assignments of pods that no longer exist.
    pub(crate) fn retain(&self, exists: impl Fn(&str) -> bool) {
        let State { pods, restored } = &mut *self.state.lock();
        let before = pods.len();
        pods.retain(|uid, _| exists(uid.as_str()));
        restored.retain(|uid| pods.contains_key(uid));
        if pods.len() != before {
            self.changed.notify_one();
        }
    }

    /// Releases the assignments of pods whose containers have all exited for good. A restored pod may still
    /// be running although the kubelet has not heard of it yet.
    pub(crate) fn release_terminated(&self, tracker: &PodTerminationTracker) {
        let receiver = tracker.subscribe();
        let stages = receiver.borrow();
        let unknown = {
            let restored = &mut self.state.lock().restored;
            restored.retain(|uid| !stages.contains_key(uid));
            restored.clone()
        };
        self.retain(|uid| unknown.contains(uid) || stages.get(uid).is_some_and(PodTerminationStage::may_run));
    }

    pub(crate) async fn save(self: &Arc<Self>) -> Result<()> {
        if self.checkpoint.is_none() {
            return Ok(());
        }
        let this = Arc::clone(self);
        blocking(move || this.write_checkpoint()).await
    }

    fn write_checkpoint(&self) -> Result<()> {
        let Some(path) = self.checkpoint.as_ref().map(Mutex::lock) else { return Ok(()) };
        let policies = &self.layout.policies;
        let pods = self.state.lock().pods.clone();
        let checkpoint =
            Checkpoint { cpu_manager: policies.cpu_manager, memory_manager: policies.memory_manager, pods };
        write_json(&path, &checkpoint).map_err(Error::io(format!("write {}", path.display())))
    }
}

/// Returns the saved assignments that are still valid. The other pods are placed again.
fn restore(layout: &Layout, saved: Checkpoint) -> Assignments {
    let is_same_policy = saved.cpu_manager == layout.policies.cpu_manager
        && saved.memory_manager == layout.policies.memory_manager;
    let cpus = layout.allocatable_cpus();
    let nodes = layout.topology.all_nodes();

    let mut pods = Assignments::new();
    for (uid, assignments) in saved.pods {
        let fits_machine = assignments.iter().all(|assignment| {
            let memory_nodes = assignment.memory.nodes;
            assignment.cpus.is_subset(&cpus) && memory_nodes.intersection(nodes) == memory_nodes
        });
        if is_same_policy && fits_machine {
            pods.insert(uid, assignments);
        } else {
            tracing::warn!(
                uid = uid.as_str(),
                "the pod's CPUs or memory no longer suit the machine or its policies; it gets new ones"
            );
        }
    }
    pods
}
