//! The scheduler's cache of cluster state: a structure of arrays over nodes, updated from watch events.
//!
//! A [`Snapshot`] is a plain value. [`Snapshot::fork`] costs a few reference count increments regardless of
//! size: the columns are shared in chunks, and a write to a fork copies only the chunk it touches.
//! Simulations (preemption, autoscaling, drains) therefore run on a throwaway fork.
//!
//! For pod affinity and topology spread, the snapshot keeps pod counts per topology domain, updated
//! incrementally, so that a scheduling cycle does not iterate over pods.

mod budgets;
mod column;
pub(crate) mod default_selectors;
pub(crate) mod devices;
mod domains;
pub(crate) mod gangs;
mod interner;
mod label_index;
mod map;
mod nodes;
mod pods;
mod selector_index;
pub(crate) mod storage;
mod tallies;
pub(crate) mod topology_labels;
mod view;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use k8s_openapi::api::core::v1::{Node, Pod, Taint};

use self::topology_labels::copy_topology_labels;
use crate::Error;
use crate::admission::ensure_admitted;
use crate::defaults::is_stored;
use crate::host_port::HostPort;
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::resources::Amounts;
use crate::shared::Interners;
use budgets::PdbsByNamespace;
pub(crate) use column::ChunkedCowVec;
use default_selectors::DefaultSpreadSelectors;
pub(crate) use domains::NodeDomains;
use domains::TopologyDomains;
use interner::Interner;
use label_index::PodLabelIndex;
pub(crate) use map::CowMap;
use nodes::{ImageSummary, TaintSet};
use pods::BindingState;
use tallies::{TallyRef, TopologyDomainPodCounts};

pub(crate) use budgets::DisruptionBudget;
pub(crate) use default_selectors::SelectingKind;
pub(crate) use devices::{
    ConsumableCapacity, Counters, Device, DeviceId, DeviceNodeAccess, DevicePlan, DeviceShares,
    EXTENDED_CLAIM_ANNOTATION, PlannedClaim, Pool, PoolId, Slice, allocation, claim_key, class_spec,
    device_claim, extended_claim_owner, node_selector_matches,
};
pub use devices::{DeviceAttributeMap, DeviceAttributeValue, DeviceFacts, Devices};
pub use gangs::GateView;
pub(crate) use gangs::{GangKey, Gangs};
pub(crate) use pods::DryRunUpdateScope;
pub use storage::Storage;
pub(crate) use storage::{BIND_COMPLETED, Claim, PodVolumeBindings, SELECTED_NODE, Volume};
pub(crate) use tallies::{TopologyPodCounts, WeightedDomainSums};
pub use view::{LabelKey, LabelValue, NodeView};

/// A node's index in a snapshot; valid until the node is removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct NodeId(pub(crate) u32);

impl NodeId {
    pub(crate) fn index(self) -> usize {
        self.0 as usize
    }
}

/// The amounts of resources other than the four standard ones, sorted by name.
type ExtendedResourceAmounts = Vec<(Arc<str>, i64)>;

/// The cluster state that scheduling reads: nodes and the pods assigned to them.
#[derive(Clone, Default)]
pub struct Snapshot {
    /// The IDs of the existing nodes, in no particular order.
    order: ChunkedCowVec<NodeId>,
    /// Each node's index in `order`.
    position: ChunkedCowVec<u32>,
    /// The IDs that have neither a Node nor pods, which are reused first.
    free: ChunkedCowVec<NodeId>,
    by_name: CowMap<Arc<str>, NodeId>,

    /// The parsed nodes; `None` for a node ID that only has pods, because the Node is not yet known or was deleted.
    infos: ChunkedCowVec<Option<Arc<NodeInfo>>>,
    allocatable: ChunkedCowVec<Amounts>,
    requested: ChunkedCowVec<Amounts>,
    /// Like `requested`, with the defaults that scoring assumes for containers without requests.
    nonzero: ChunkedCowVec<Amounts>,
    unschedulable: ChunkedCowVec<bool>,
    /// Each node's ID in `taints`.
    taint_sets: ChunkedCowVec<u32>,
    /// Each node's labels as their IDs in `label_keys` and `label_values`, sorted by key.
    labels: ChunkedCowVec<Arc<[(u32, u32)]>>,
    extended_requested: ChunkedCowVec<Arc<ExtendedResourceAmounts>>,
    ports: ChunkedCowVec<Arc<Vec<HostPort>>>,
    pods: ChunkedCowVec<Arc<Vec<Arc<PodInfo>>>>,
    /// Each node's generation, a unique number that is renewed whenever the node or its pods change.
    stamps: ChunkedCowVec<u64>,
    /// The generation of all Node objects, renewed when a Node changes but not when its pods do.
    node_properties_stamp: u64,

    pods_by_key: CowMap<Arc<str>, AssignedPod>,
    /// The number of entries in `pods_by_key`, since a `CowMap` keeps no count.
    assigned: usize,
    /// The number of those pods that are only assumed.
    assumed: usize,
    /// The nominated pods, by node name.
    nominated: CowMap<Arc<str>, Arc<Vec<Arc<PodInfo>>>>,
    /// The node of each nominated pod, by pod key.
    nominated_nodes: CowMap<Arc<str>, Arc<str>>,
    /// The number of entries in `nominated_nodes`. While it is zero, a cycle skips the lookup for each node.
    nominations: usize,
    budgets: PdbsByNamespace,
    /// The generation of the PDBs, renewed whenever one changes.
    budgets_stamp: u64,
    label_keys: Interner<Arc<str>>,
    label_values: Interner<Arc<str>>,
    taints: Interner<TaintSet>,
    /// The images that any node has, by name.
    images: CowMap<Arc<str>, ImageSummary>,
    pub(crate) storage: Arc<Storage>,
    pub(crate) devices: Arc<Devices>,
    gangs: Arc<Gangs>,
    /// The cluster's Kubernetes minor version; `None` stands for the latest.
    minor_version: Option<u32>,

    /// The labels of each namespace.
    namespaces: CowMap<Arc<str>, Arc<BTreeMap<String, String>>>,
    /// The selectors of Services and workloads, for default topology spread constraints.
    default_selectors: DefaultSpreadSelectors,
    topologies: Arc<Vec<TopologyDomains>>,
    tallies: TopologyDomainPodCounts,
    label_index: PodLabelIndex,
}

/// Returns a new generation number. Generations are unique within the process, so diverged copies of a
/// snapshot never share one.
fn next_stamp() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

/// An assigned or assumed pod, and its node.
#[derive(Debug, Clone)]
struct AssignedPod {
    node: NodeId,
    node_name: Arc<str>,
    pod: Arc<PodInfo>,
    binding: BindingState,
    /// The per-domain counters that the pod's affinity terms and spread constraints need.
    tally_refs: Arc<[TallyRef]>,
}

impl fmt::Debug for Snapshot {
    /// Prints only counts, because the full state can be megabytes.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut snapshot = f.debug_struct("Snapshot");
        snapshot.field("nodes", &self.node_count()).field("nominations", &self.nominations);
        snapshot.field("storage", &self.storage).finish_non_exhaustive()
    }
}

impl Snapshot {
    /// An empty snapshot.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Builds a snapshot of `nodes` and of those `pods` that are bound and not finished.
    ///
    /// # Errors
    /// [`Error::Quantity`] when an object has a malformed quantity, and [`Error::Rejected`] as from
    /// [`NodeInfo::parse`] and [`PodInfo::parse`], or when an object without a `resourceVersion` repeats a name.
    pub fn from_objects<'a>(
        nodes: impl IntoIterator<Item = &'a Node>,
        pods: impl IntoIterator<Item = &'a Pod>,
    ) -> Result<Self, Error> {
        let mut snapshot = Self::new();
        let mut interners = Interners::default();
        for node in nodes {
            let info = NodeInfo::parse_interned(node, &mut interners.names)?;
            if !is_stored(&node.metadata) && snapshot.node(&info.name).is_some() {
                return Err(Error::rejected("Node", &info.name, "it already exists"));
            }
            snapshot.upsert_node(Arc::new(info));
        }
        for pod in pods {
            let is_new = !is_stored(&pod.metadata);
            let mut pod = ensure_admitted(pod.clone())?;
            if is_new {
                copy_topology_labels(&mut pod, &snapshot);
            }
            let info = PodInfo::parse_interned(pod, &mut interners.templates)?;
            if is_new && snapshot.pod(&info.key).is_some() {
                return Err(Error::rejected("Pod", &info.key, "it already exists"));
            }
            snapshot.upsert_pod(Arc::new(info));
        }
        Ok(snapshot)
    }

    /// A copy-on-write clone; O(1).
    #[must_use]
    pub fn fork(&self) -> Self {
        self.clone()
    }

    /// Enables only the features that Kubernetes 1.`minor` has by default, instead of those of the latest release, and
    /// returns the version that was set before. Features with an API field are unaffected: they apply wherever it is set.
    pub fn set_minor_version(&mut self, minor: u32) -> Option<u32> {
        self.node_properties_stamp = next_stamp();
        self.minor_version.replace(minor)
    }

    /// Whether the cluster runs Kubernetes 1.`minor` or later.
    pub fn is_at_least(&self, minor: u32) -> bool {
        self.minor_version.is_none_or(|version| version >= minor)
    }

    /// The number of nodes.
    #[must_use]
    pub fn node_count(&self) -> usize {
        self.order.len()
    }

    /// The nodes, in no particular order.
    pub fn nodes(&self) -> impl Iterator<Item = NodeView<'_>> {
        (0..self.order.len()).map(|position| self.view(self.order.at(position)))
    }

    /// The node called `name`.
    #[must_use]
    pub fn node(&self, name: &str) -> Option<NodeView<'_>> {
        let id = *self.by_name.get(name)?;
        if self.has_node_object(id) { Some(self.view(id)) } else { None }
    }

    /// The node with the given ID.
    #[must_use]
    pub fn view(&self, id: NodeId) -> NodeView<'_> {
        NodeView { snapshot: self, id }
    }

    /// The node at a position of the iteration order.
    pub(crate) fn at_position(&self, position: usize) -> NodeView<'_> {
        self.view(self.order.at(position))
    }

    /// The assigned pod with the key `namespace/name`.
    #[must_use]
    pub fn pod(&self, key: &str) -> Option<&Arc<PodInfo>> {
        self.pods_by_key.get(key).map(|assigned| &assigned.pod)
    }

    /// The assigned pods, in no particular order. This includes those that are only assumed, those that are terminating
    /// and those whose Node object is gone, but no finished pod.
    pub fn pods(&self) -> impl Iterator<Item = &Arc<PodInfo>> {
        // A preemption dry run takes its victims off their node, but leaves them in `pods_by_key`.
        let slots = (0..).take(self.slot_bound()).map(|slot| self.view(NodeId(slot)));
        slots.flat_map(|node| node.pods())
    }

    /// Returns the number of assigned pods, and how many of those are only assumed.
    pub fn pod_counts(&self) -> (usize, usize) {
        (self.assigned, self.assumed)
    }

    /// Whether the pod with this key is assumed and not confirmed yet.
    #[must_use]
    pub fn is_assumed(&self, key: &str) -> bool {
        self.pods_by_key.get(key).is_some_and(|assigned| assigned.binding == BindingState::Assumed)
    }

    /// The interned ID of a label key, if a node has it.
    #[must_use]
    pub fn label_key(&self, key: &str) -> Option<LabelKey> {
        self.label_keys.find(key).map(LabelKey)
    }

    /// The interned ID of a label value, if a node has it.
    #[must_use]
    pub fn label_value(&self, value: &str) -> Option<LabelValue> {
        self.label_values.find(value).map(LabelValue)
    }

    /// The size in bytes of an image, and the number of nodes that have it.
    #[must_use]
    pub fn image(&self, name: &str) -> Option<(i64, u32)> {
        self.images.get(name).map(|image| (image.size, image.nodes))
    }

    /// Returns the generation of all Node objects, which is renewed when a Node changes but not when its pods do.
    pub(crate) fn node_properties_stamp(&self) -> u64 {
        self.node_properties_stamp
    }

    /// Returns the generation of the PDBs, which is renewed whenever one changes.
    pub(crate) fn budgets_stamp(&self) -> u64 {
        self.budgets_stamp
    }

    /// An exclusive upper bound on all node indices.
    pub(crate) fn slot_bound(&self) -> usize {
        self.infos.len()
    }

    fn mark_changed(&mut self, node: NodeId) {
        *self.stamps.make_mut(node.index()) = next_stamp();
    }

    /// Returns each distinct list of node taints, in the order of their interned IDs.
    pub(crate) fn taint_sets(&self) -> impl Iterator<Item = &[Taint]> {
        // A free ID counts as an empty list, so that the positions are the IDs.
        let ids = (0..).take(self.taints.id_bound());
        ids.map(|id| self.taints.value(id).map_or(&[][..], TaintSet::taints))
    }

    /// Returns an exclusive upper bound on the IDs of the interned taint lists.
    pub(crate) fn taint_set_bound(&self) -> usize {
        self.taints.id_bound()
    }
}
