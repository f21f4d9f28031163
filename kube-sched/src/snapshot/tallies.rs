//! Tallies: per-domain counts of the pods that affinity terms and spread constraints select, updated incrementally.
//!
//! A tally exists while an assigned pod references it. Pods of one template share it, so a scheduling cycle
//! reads one column instead of scanning thousands of pods. An update touches only the affected tallies, which
//! are indexed by a label that their pods must have.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::column::CowColumn;
use super::label_index::label_hash;
use super::{NodeId, Snapshot};
use crate::pod::PodInfo;
use crate::terms::{PodQuery, Role, TallyKey};

/// The pod count in each topology domain for one `TallyKey`.
#[derive(Debug, Clone)]
pub(crate) struct PodTally {
    pub(super) key: TallyKey,
    /// The index of the tally's topology in the snapshot.
    pub(super) topology: usize,
    /// The number of assigned pods' terms that reference the tally.
    pub(super) ref_count: usize,
    pub(super) counts: CowColumn<i64>,
    /// The sum over all domains.
    pub(super) total: i64,
}

/// All tallies of a snapshot, with their lookup indexes.
#[derive(Debug, Clone, Default)]
pub(super) struct TallyIndex {
    pub(super) ids: super::map::CowMap<TallyKey, u32>,
    pub(super) all: CowColumn<Option<Arc<PodTally>>>,
    free: CowColumn<u32>,
    /// Tally IDs, by the hash of a label that every matching pod has.
    by_label: super::map::CowMap<u64, Arc<Vec<u32>>>,
    /// The IDs of the tallies whose query requires no specific label.
    unindexed: Arc<Vec<u32>>,
    /// The number of tallies that depend on namespace labels.
    namespace_selector_count: usize,
}

/// Per-domain pod counts that can be looked up by node.
#[derive(Debug, Clone)]
pub(crate) struct TopologyCounts {
    slots: CowColumn<u32>,
    counts: CowColumn<i64>,
    total: i64,
}

impl TopologyCounts {
    /// Creates counts from each node's domain in `slots` and each domain's count.
    pub(crate) fn new(slots: CowColumn<u32>, counts: CowColumn<i64>) -> Self {
        let total = counts.iter().sum();
        Self { slots, counts, total }
    }

    /// Returns a node's domain ID.
    #[inline]
    pub(crate) fn domain(&self, node: NodeId) -> Option<usize> {
        (self.slots.at(node.index()) as usize).checked_sub(1)
    }

    /// Returns the pod count in a node's domain; `None` if the node lacks the topology key.
    #[inline]
    pub(crate) fn at(&self, node: NodeId) -> Option<i64> {
        Some(self.counts.at(self.domain(node)?))
    }

    /// The sum over all domains.
    pub(crate) fn total(&self) -> i64 {
        self.total
    }
}

/// Weighted sums of tallies, by the domains of one topology.
#[derive(Debug, Clone)]
pub(crate) struct TopologySums {
    topology: usize,
    slots: CowColumn<u32>,
    sums: SumsRepr,
}

/// The storage of `TopologySums`. A single tally is read in place, because there may be thousands of domains
/// and only a few are looked up.
#[derive(Debug, Clone)]
enum SumsRepr {
    Scaled(CowColumn<i64>, i64),
    Added(Vec<i64>),
}

impl SumsRepr {
    fn add(&mut self, counts: &CowColumn<i64>, factor: i64, domains: usize) {
        if let Self::Scaled(first, scale) = self {
            let mut sums: Vec<_> = first.iter().map(|count| count * *scale).collect();
            sums.resize(domains, 0);
            *self = Self::Added(sums);
        }
        if let Self::Added(sums) = self {
            for (sum, count) in sums.iter_mut().zip(counts.iter()) {
                *sum += count * factor;
            }
        }
    }
}

impl TopologySums {
    /// Returns the sum in a node's domain; zero if the node lacks the topology key.
    #[inline]
    pub(crate) fn at(&self, node: NodeId) -> i64 {
        let slot = (self.slots.at(node.index()) as usize).wrapping_sub(1);
        match &self.sums {
            SumsRepr::Scaled(counts, factor) => counts.at(slot) * factor,
            SumsRepr::Added(sums) => sums.get(slot).copied().unwrap_or_default(),
        }
    }
}

impl TallyIndex {
    fn get(&self, id: u32) -> Option<&Arc<PodTally>> {
        self.all.get(id as usize)?.as_ref()
    }

    fn update_index(&mut self, query: &PodQuery, change: impl FnOnce(&mut Vec<u32>)) {
        let Some(anchor) = query.index_label() else { return change(Arc::make_mut(&mut self.unindexed)) };
        let anchor = label_hash(anchor);
        let mut ids = self.by_label.remove(&anchor).unwrap_or_default();
        change(Arc::make_mut(&mut ids));
        if !ids.is_empty() {
            self.by_label.insert(anchor, ids);
        }
    }

    /// Returns the tallies whose queries may match a pod, without duplicates.
    fn candidates<'a>(&'a self, pod: &'a PodInfo) -> impl Iterator<Item = (u32, &'a Arc<PodTally>)> {
        let labels = pod.labels().into_iter().flatten().filter(|_| self.all.len() > 0);
        let labels = labels.flat_map(|(key, value)| {
            [Some(pod.namespace()), None].map(|namespace| (namespace, &**key, &**value))
        });
        let labelled = labels.flat_map(|label| {
            let ids = self.by_label.get(&label_hash(label)).map_or(&[][..], |ids| ids);
            let existing = ids.iter().filter_map(|id| Some((*id, self.get(*id)?)));
            existing.filter(move |(_, tally)| tally.key.query.index_label() == Some(label))
        });
        labelled.chain(self.unindexed.iter().filter_map(|id| Some((*id, self.get(*id)?))))
    }
}

impl Snapshot {
    /// Whether a query matches an assigned or pending pod.
    pub(crate) fn query_matches(&self, query: &PodQuery, pod: &PodInfo) -> bool {
        let namespace = pod.namespace();
        let labels = || self.namespaces.get(namespace).map(|labels| &**labels);
        !(query.only_staying && pod.is_terminating())
            && query.terms.iter().all(|term| term.matches(namespace, pod.labels(), labels))
    }

    /// Returns the counts of a tally, if the snapshot maintains it.
    pub(crate) fn counts(&self, key: &TallyKey) -> Option<TopologyCounts> {
        let tally = self.tallies.get(*self.tallies.ids.get(key)?)?;
        let slots = self.topologies.get(tally.topology)?.slots.clone();
        Some(TopologyCounts { slots, counts: tally.counts.clone(), total: tally.total })
    }

    /// Returns the count of each domain of a maintained tally, in no particular order.
    pub(crate) fn domain_counts(&self, key: &TallyKey) -> Vec<i64> {
        let tally = self.tallies.ids.get(key).and_then(|id| self.tallies.get(*id));
        let Some((tally, topology)) = tally.and_then(|t| Some((t, self.topologies.get(t.topology)?))) else {
            return Vec::new();
        };
        topology.values.ids_in_use().map(|slot| tally.counts.at(slot as usize)).collect()
    }

    /// Whether every node has this topology key. False if no tally uses the key.
    pub(crate) fn covers_all_nodes(&self, topology: &str) -> bool {
        let existing =
            self.topologies.iter().find(|existing| existing.ref_count > 0 && *existing.key == *topology);
        existing.is_some_and(|topology| topology.node_count == self.node_count())
    }

    /// Returns each node's domain slot in a maintained topology, and an exclusive upper bound on the domain IDs.
    pub(crate) fn domains(&self, topology: &str) -> Option<(CowColumn<u32>, usize)> {
        let existing =
            self.topologies.iter().find(|existing| existing.ref_count > 0 && *existing.key == *topology)?;
        Some((existing.slots.clone(), existing.values.id_bound()))
    }

    /// Sums, by topology, the tallies of existing pods' terms that match `pod`, each multiplied by the
    /// `factor` for its role.
    pub(crate) fn sum_existing_pod_terms(
        &self,
        pod: &PodInfo,
        factor: impl Fn(Role) -> i64,
    ) -> Vec<TopologySums> {
        let mut sums = Vec::new();
        for (_, tally) in self.tallies.candidates(pod) {
            let factor =
                if tally.total == 0 && tally.key.role != Role::Inclined { 0 } else { factor(tally.key.role) };
            if factor != 0 && tally.key.role != Role::Matching && self.query_matches(&tally.key.query, pod) {
                self.add_to(&mut sums, tally, factor);
            }
        }
        sums
    }

    /// Adds a maintained tally, multiplied by `factor`, to `sums`.
    pub(crate) fn add_tally(&self, sums: &mut Vec<TopologySums>, key: &TallyKey, factor: i64) {
        if let Some(tally) = self.tallies.ids.get(key).and_then(|id| self.tallies.get(*id)) {
            self.add_to(sums, tally, factor);
        }
    }

    fn add_to(&self, sums: &mut Vec<TopologySums>, tally: &PodTally, factor: i64) {
        let Some(topology) = self.topologies.get(tally.topology) else { return };
        match sums.iter_mut().find(|sums| sums.topology == tally.topology) {
            Some(existing) => existing.sums.add(&tally.counts, factor, topology.values.id_bound()),
            None => sums.push(TopologySums {
                topology: tally.topology,
                slots: topology.slots.clone(),
                sums: SumsRepr::Scaled(tally.counts.clone(), factor),
            }),
        }
    }

    /// Returns a fork that maintains the tallies for all `keys`; `None` if this snapshot already does.
    pub(crate) fn fork_with_tallies<'a>(&self, keys: impl IntoIterator<Item = &'a TallyKey>) -> Option<Self> {
        let mut fork: Option<Self> = None;
        for key in keys {
            if self.tallies.ids.get(key).is_none() {
                fork.get_or_insert_with(|| self.fork()).acquire_tally(key);
            }
        }
        fork
    }

    /// Takes a reference to a tally and returns its ID, computing the tally on first use.
    pub(super) fn acquire_tally(&mut self, key: &TallyKey) -> u32 {
        if let Some(&id) = self.tallies.ids.get(key) {
            if let Some(tally) = self.tallies.all.make_mut(id as usize) {
                Arc::make_mut(tally).ref_count += 1;
            }
            return id;
        }
        let topology = self.acquire_topology(&key.topology);
        let mut tally =
            PodTally { key: key.clone(), topology, ref_count: 1, counts: CowColumn::default(), total: 0 };
        if key.role == Role::Matching {
            self.count_from_scratch(&mut tally);
        }
        let fresh = u32::try_from(self.tallies.all.len()).unwrap_or(u32::MAX);
        let id = self.tallies.free.pop().unwrap_or(fresh);
        *self.tallies.all.make_mut(id as usize) = Some(Arc::new(tally));
        self.tallies.ids.insert(key.clone(), id);
        self.tallies.update_index(&key.query, |ids| ids.push(id));
        self.tallies.namespace_selector_count += usize::from(key.query.has_namespace_selector());
        id
    }

    /// Returns the nodes that may have a pod matching the query.
    pub(crate) fn candidate_nodes(&self, query: &PodQuery) -> Vec<NodeId> {
        self.label_index
            .candidate_nodes(query)
            .unwrap_or_else(|| self.nodes().map(|node| node.id()).collect())
    }

    fn count_from_scratch(&self, tally: &mut PodTally) {
        let Some(topology) = self.topologies.get(tally.topology) else { return };
        for node in self.candidate_nodes(&tally.key.query) {
            let Some(slot) = topology.domain_of(node) else { continue };
            let matching =
                self.view(node).pods().iter().filter(|pod| self.query_matches(&tally.key.query, pod)).count();
            if matching > 0 {
                let matching = i64::try_from(matching).unwrap_or(i64::MAX);
                *tally.counts.make_mut(slot) += matching;
                tally.total += matching;
            }
        }
    }

    pub(super) fn release_tally(&mut self, id: u32) {
        let Some(slot) = self.tallies.all.get(id as usize).and_then(Option::as_ref) else { return };
        if slot.ref_count > 1 {
            if let Some(tally) = self.tallies.all.make_mut(id as usize) {
                Arc::make_mut(tally).ref_count -= 1;
            }
            return;
        }
        let (key, topology) = (slot.key.clone(), slot.topology);
        *self.tallies.all.make_mut(id as usize) = None;
        self.tallies.ids.remove(&key);
        self.tallies.update_index(&key.query, |ids| ids.retain(|other| *other != id));
        self.tallies.namespace_selector_count -= usize::from(key.query.has_namespace_selector());
        self.tallies.free.push(id);
        self.release_topology(topology);
    }

    /// Adds a pod to (or, by `sign`, removes it from) the tallies that it matches, and those in `own`, which
    /// it references with a weight.
    pub(super) fn tally_pod(&mut self, node: NodeId, pod: &PodInfo, own: &[(u32, i64)], sign: i64) {
        let matching: Vec<u32> = self
            .tallies
            .candidates(pod)
            .filter(|(_, tally)| {
                tally.key.role == Role::Matching && self.query_matches(&tally.key.query, pod)
            })
            .map(|(id, _)| id)
            .collect();
        let own = own.iter().filter(|(_, weight)| *weight != 0).copied();
        for (id, weight) in matching.into_iter().map(|id| (id, 1)).chain(own) {
            let Some(topology) = self.tallies.get(id).map(|tally| tally.topology) else { continue };
            let Some(slot) = self.topologies.get(topology).and_then(|topology| topology.domain_of(node))
            else {
                continue;
            };
            if let Some(tally) = self.tallies.all.make_mut(id as usize) {
                let tally = Arc::make_mut(tally);
                *tally.counts.make_mut(slot) += weight * sign;
                tally.total += weight * sign;
            }
        }
    }

    /// Removes the pods of `nodes` from the tallies, applies `change`, and adds them back.
    pub(super) fn with_recount(&mut self, nodes: &[NodeId], change: impl FnOnce(&mut Self)) {
        let pods: Vec<_> = nodes
            .iter()
            .flat_map(|node| self.pods.get(node.index()).into_iter().flat_map(|pods| pods.iter()))
            .filter_map(|pod| self.pods_by_key.get(&pod.key))
            .map(|assigned| (assigned.node, Arc::clone(&assigned.pod), Arc::clone(&assigned.tally_refs)))
            .collect();
        pods.iter().for_each(|(node, pod, holds)| self.tally_pod(*node, pod, holds, -1));
        change(self);
        pods.iter().for_each(|(node, pod, holds)| self.tally_pod(*node, pod, holds, 1));
    }

    /// Adds or replaces a namespace's labels, for matching namespace selectors.
    pub fn upsert_namespace(&mut self, name: &str, labels: BTreeMap<String, String>) {
        if self.namespaces.get(name).is_none_or(|existing| **existing != labels) {
            self.change_namespace(name, |snapshot| {
                snapshot.namespaces.insert(name.into(), Arc::new(labels));
            });
        }
    }

    /// Removes a namespace.
    pub fn remove_namespace(&mut self, name: &str) {
        if self.namespaces.get(name).is_some() {
            self.change_namespace(name, |snapshot| drop(snapshot.namespaces.remove(name)));
        }
    }

    /// The labels of a namespace, if it is known.
    #[must_use]
    pub fn namespace_labels(&self, name: &str) -> Option<&Arc<BTreeMap<String, String>>> {
        self.namespaces.get(name)
    }

    fn change_namespace(&mut self, name: &str, change: impl FnOnce(&mut Self)) {
        let has_namespace = |pods: &Vec<Arc<PodInfo>>| pods.iter().any(|pod| pod.namespace() == name);
        let mut nodes = Vec::new();
        // Without a namespace selector, no tally depends on namespace labels.
        if self.tallies.namespace_selector_count > 0 {
            let indices = 0..self.infos.len();
            nodes.extend(
                indices
                    .filter(|index| self.pods.get(*index).is_some_and(|pods| has_namespace(pods)))
                    .map(|index| NodeId(u32::try_from(index).unwrap_or(u32::MAX))),
            );
        }
        self.with_recount(&nodes, change);
    }
}
