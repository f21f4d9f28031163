//! Counters of the pods that affinity terms and spread constraints select in each topology domain, updated
//! incrementally.
//!
//! A counter (a "tally") exists while an assigned pod's terms need it. The pods of one workload share it, so
//! a scheduling cycle reads one vector instead of scanning thousands of pods. An update touches only the
//! affected counters, which are indexed by a label that their pods must have.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::column::ChunkedCowVec;
use super::selector_index::SelectorIndex;
use super::{NodeDomains, NodeId, Snapshot};
use crate::pod::PodInfo;
use crate::resources::Adjustment;
use crate::terms::{PodQuery, TallyKey, TopologyCountKind};

/// The pod count in each topology domain, for one pod selector and topology key (a `TallyKey`).
#[derive(Debug, Clone)]
pub(crate) struct PodDomainCounter {
    pub(super) key: TallyKey,
    /// The index of the topology key's domains in the snapshot.
    pub(super) topology: usize,
    /// The number of assigned pods' affinity terms and spread constraints that need this counter.
    pub(super) ref_count: usize,
    pub(super) counts: ChunkedCowVec<i64>,
    /// The sum over all domains.
    pub(super) total: i64,
}

/// All per-domain pod counters of a snapshot, with their lookup indexes.
#[derive(Debug, Clone, Default)]
pub(super) struct TopologyDomainPodCounts {
    pub(super) ids: super::map::CowMap<TallyKey, u32>,
    pub(super) all: ChunkedCowVec<Option<Arc<PodDomainCounter>>>,
    free: ChunkedCowVec<u32>,
    /// The IDs of the pod counters, by their selectors.
    index: SelectorIndex<u32>,
    /// The number of pod counters whose selector depends on namespace labels.
    namespace_selector_count: usize,
}

/// An assigned pod's reference to a counter that one of its terms or constraints needs.
#[derive(Debug, Clone, Copy)]
pub(super) struct TallyRef {
    pub(super) id: u32,
    /// The amount that the pod adds in its node's domain. It is zero for a counter of matching pods, which counts by
    /// labels instead.
    pub(super) weight: i64,
}

/// Per-domain pod counts that can be looked up by node.
#[derive(Debug, Clone)]
pub(crate) struct TopologyPodCounts {
    domains: NodeDomains,
    counts: ChunkedCowVec<i64>,
    total: i64,
}

impl TopologyPodCounts {
    /// Creates per-domain pod counts from each node's domain and each domain's count.
    pub(crate) fn new(domains: NodeDomains, counts: ChunkedCowVec<i64>) -> Self {
        let total = counts.iter().sum();
        Self { domains, counts, total }
    }

    /// Returns a node's domain ID.
    #[inline]
    pub(crate) fn domain(&self, node: NodeId) -> Option<usize> {
        self.domains.get(node)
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

/// Weighted sums of pod counts, for each domain of one topology key.
#[derive(Debug, Clone)]
pub(crate) struct WeightedDomainSums {
    topology: usize,
    domains: NodeDomains,
    sums: DomainSumsRepr,
}

/// The storage of `WeightedDomainSums`. A sum over a single pod counter reads that counter in place, because
/// there may be thousands of domains and only a few are looked up.
#[derive(Debug, Clone)]
enum DomainSumsRepr {
    Scaled(ChunkedCowVec<i64>, i64),
    Added(Vec<i64>),
}

impl DomainSumsRepr {
    fn add(&mut self, counts: &ChunkedCowVec<i64>, factor: i64, domains: usize) {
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

impl WeightedDomainSums {
    /// Returns the sum in a node's domain; zero if the node lacks the topology key.
    #[inline]
    pub(crate) fn at(&self, node: NodeId) -> i64 {
        // Both lookups give zero for an index that is out of bounds, so a node without the key needs no branch.
        let domain = self.domains.get(node).unwrap_or(usize::MAX);
        match &self.sums {
            DomainSumsRepr::Scaled(counts, factor) => counts.at(domain) * factor,
            DomainSumsRepr::Added(sums) => sums.get(domain).copied().unwrap_or_default(),
        }
    }
}

impl TopologyDomainPodCounts {
    fn get(&self, id: u32) -> Option<&Arc<PodDomainCounter>> {
        self.all.get(id as usize)?.as_ref()
    }

    /// Returns the pod counters whose selectors may match a pod, without duplicates.
    fn candidates<'a>(&'a self, pod: &'a PodInfo) -> impl Iterator<Item = (u32, &'a Arc<PodDomainCounter>)> {
        // Most clusters have no counters, and then the pod's labels need not be hashed.
        let ids = if self.all.len() > 0 { Some(self.index.candidates(pod)) } else { None };
        ids.into_iter().flatten().filter_map(|id| Some((*id, self.get(*id)?)))
    }
}

impl Snapshot {
    /// Whether a query matches an assigned or pending pod.
    pub(crate) fn query_matches(&self, query: &PodQuery, pod: &PodInfo) -> bool {
        if query.excludes_terminating && pod.is_terminating() {
            return false;
        }

        // A namespace that the snapshot lacks still has the label with its name.
        let namespace = pod.namespace();
        let implicit = OnceCell::new();
        query.terms.iter().all(|term| {
            term.matches(namespace, pod.labels(), || match self.namespaces.get(namespace) {
                Some(labels) => Some(&**labels),
                None => Some(implicit.get_or_init(|| BTreeMap::from([name_label(namespace)]))),
            })
        })
    }

    /// Returns the per-domain pod counts for `key`, if the snapshot maintains them.
    pub(crate) fn counts(&self, key: &TallyKey) -> Option<TopologyPodCounts> {
        let tally = self.tallies.get(*self.tallies.ids.get(key)?)?;
        let domains = self.topologies.get(tally.topology)?.by_node.clone();
        Some(TopologyPodCounts { domains, counts: tally.counts.clone(), total: tally.total })
    }

    /// Returns the pod count of each topology domain for `key`, in no particular order. The snapshot must
    /// maintain these counts.
    pub(crate) fn domain_counts(&self, key: &TallyKey) -> Vec<i64> {
        let Some(tally) = self.tallies.ids.get(key).and_then(|id| self.tallies.get(*id)) else {
            return Vec::new();
        };
        let Some(topology) = self.topologies.get(tally.topology) else { return Vec::new() };
        topology.values.ids_in_use().map(|slot| tally.counts.at(slot as usize)).collect()
    }

    /// Whether every node has this topology key. False if no pod counter uses the key.
    pub(crate) fn covers_all_nodes(&self, key: &str) -> bool {
        self.topology(key).is_some_and(|topology| topology.node_count == self.node_count())
    }

    /// Returns each node's domain for a topology key that is in use, and an exclusive upper bound on the domain IDs.
    pub(crate) fn domains(&self, key: &str) -> Option<(NodeDomains, usize)> {
        let topology = self.topology(key)?;
        Some((topology.by_node.clone(), topology.values.id_bound()))
    }

    /// Sums, per topology domain, the existing pods' affinity terms that match `pod`, each multiplied by the
    /// `factor` for its kind of term.
    pub(crate) fn sum_existing_pod_terms(
        &self,
        pod: &PodInfo,
        factor: impl Fn(TopologyCountKind) -> i64,
    ) -> Vec<WeightedDomainSums> {
        let mut sums = Vec::new();
        for (_, tally) in self.tallies.candidates(pod) {
            // Preferred terms of opposite signs may cancel out in the total, but not in each domain.
            let role = tally.key.role;
            let is_empty = tally.total == 0 && role != TopologyCountKind::Preferred;
            if is_empty || role == TopologyCountKind::Matching {
                continue;
            }

            let factor = factor(role);
            if factor != 0 && self.query_matches(&tally.key.query, pod) {
                self.add_to(&mut sums, tally, factor);
            }
        }
        sums
    }

    /// Adds the per-domain pod counts for `key`, multiplied by `factor`, to `sums`, if the snapshot maintains them.
    pub(crate) fn add_tally(&self, sums: &mut Vec<WeightedDomainSums>, key: &TallyKey, factor: i64) {
        if let Some(tally) = self.tallies.ids.get(key).and_then(|id| self.tallies.get(*id)) {
            self.add_to(sums, tally, factor);
        }
    }

    fn add_to(&self, sums: &mut Vec<WeightedDomainSums>, tally: &PodDomainCounter, factor: i64) {
        let Some(topology) = self.topologies.get(tally.topology) else { return };
        match sums.iter_mut().find(|sums| sums.topology == tally.topology) {
            Some(existing) => existing.sums.add(&tally.counts, factor, topology.values.id_bound()),
            None => sums.push(WeightedDomainSums {
                topology: tally.topology,
                domains: topology.by_node.clone(),
                sums: DomainSumsRepr::Scaled(tally.counts.clone(), factor),
            }),
        }
    }

    /// Returns a copy of the snapshot that maintains per-domain pod counts for all `keys`; `None` if this
    /// snapshot already does.
    pub(crate) fn fork_with_tallies<'a>(&self, keys: impl IntoIterator<Item = &'a TallyKey>) -> Option<Self> {
        let mut fork: Option<Self> = None;
        for key in keys {
            if self.tallies.ids.get(key).is_none() {
                fork.get_or_insert_with(|| self.fork()).acquire_tally(key);
            }
        }
        fork
    }

    /// Increments the reference count of the pod counter for `key` and returns its ID, counting the pods on
    /// first use.
    pub(super) fn acquire_tally(&mut self, key: &TallyKey) -> u32 {
        if let Some(&id) = self.tallies.ids.get(key) {
            if let Some(tally) = self.tallies.all.make_mut(id as usize) {
                Arc::make_mut(tally).ref_count += 1;
            }
            return id;
        }

        let topology = self.acquire_topology(&key.topology);
        let mut tally = PodDomainCounter {
            key: key.clone(),
            topology,
            ref_count: 1,
            counts: ChunkedCowVec::default(),
            total: 0,
        };
        // The other kinds count the pods that hold the counter, and there are none yet.
        if key.role == TopologyCountKind::Matching {
            self.count_from_scratch(&mut tally);
        }

        let fresh = u32::try_from(self.tallies.all.len()).unwrap_or(u32::MAX);
        let id = self.tallies.free.pop().unwrap_or(fresh);
        *self.tallies.all.make_mut(id as usize) = Some(Arc::new(tally));
        self.tallies.ids.insert(key.clone(), id);
        self.tallies.index.insert(key.query.required_labels(), id);
        if key.query.has_namespace_selector() {
            self.tallies.namespace_selector_count += 1;
        }
        id
    }

    /// Returns the nodes that may have a pod matching the query.
    pub(crate) fn candidate_nodes(&self, query: &PodQuery) -> Vec<NodeId> {
        self.label_index
            .candidate_nodes(query)
            .unwrap_or_else(|| self.nodes().map(|node| node.id()).collect())
    }

    fn count_from_scratch(&self, tally: &mut PodDomainCounter) {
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

        let key = slot.key.clone();
        let topology = slot.topology;
        *self.tallies.all.make_mut(id as usize) = None;
        self.tallies.ids.remove(&key);
        self.tallies.index.remove(key.query.required_labels(), &id);
        if key.query.has_namespace_selector() {
            self.tallies.namespace_selector_count -= 1;
        }
        self.tallies.free.push(id);
        self.release_topology(topology);
    }

    /// Adds a pod to the per-domain counters whose selectors match it, and adds the weights of its own terms
    /// to the counters in `own`. [`Adjustment::Remove`] undoes that.
    pub(super) fn tally_pod(
        &mut self,
        node: NodeId,
        pod: &PodInfo,
        own: &[TallyRef],
        adjustment: Adjustment,
    ) {
        let matching: Vec<u32> = self
            .tallies
            .candidates(pod)
            .filter(|(_, tally)| {
                tally.key.role == TopologyCountKind::Matching && self.query_matches(&tally.key.query, pod)
            })
            .map(|(id, _)| id)
            .collect();
        for id in matching {
            self.add_to_tally(id, node, adjustment.signed(1));
        }
        for tally in own.iter().filter(|tally| tally.weight != 0) {
            self.add_to_tally(tally.id, node, adjustment.signed(tally.weight));
        }
    }

    /// Adds `change` to a counter in the domain of `node`, if the node has the topology key.
    fn add_to_tally(&mut self, id: u32, node: NodeId, change: i64) {
        let Some(tally) = self.tallies.get(id) else { return };
        let Some(slot) = self.topologies.get(tally.topology).and_then(|topology| topology.domain_of(node))
        else {
            return;
        };
        if let Some(tally) = self.tallies.all.make_mut(id as usize) {
            let tally = Arc::make_mut(tally);
            *tally.counts.make_mut(slot) += change;
            tally.total += change;
        }
    }

    /// Removes the pods of `nodes` from the per-domain counters, applies `change`, and adds them back.
    pub(super) fn with_recount(&mut self, nodes: &[NodeId], change: impl FnOnce(&mut Self)) {
        let pods = nodes.iter().flat_map(|node| self.view(*node).pods());
        let pods: Vec<_> = pods.filter_map(|pod| self.pods_by_key.get(&pod.key)).cloned().collect();

        for assigned in &pods {
            self.tally_pod(assigned.node, &assigned.pod, &assigned.tally_refs, Adjustment::Remove);
        }
        change(self);
        for assigned in &pods {
            self.tally_pod(assigned.node, &assigned.pod, &assigned.tally_refs, Adjustment::Add);
        }
    }

    /// Adds or replaces a namespace's labels, for matching namespace selectors. The label
    /// `kubernetes.io/metadata.name` is added to them.
    pub fn upsert_namespace(&mut self, name: &str, mut labels: BTreeMap<String, String>) {
        labels.extend([name_label(name)]);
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
        let mut nodes = Vec::new();
        // Unless some term has a `namespaceSelector`, no pod count depends on namespace labels.
        if self.tallies.namespace_selector_count > 0 {
            for node in (0..).take(self.slot_bound()).map(NodeId) {
                if self.view(node).pods().iter().any(|pod| pod.namespace() == name) {
                    nodes.push(node);
                }
            }
        }
        self.with_recount(&nodes, change);
    }
}

/// Returns the label that an API server sets on every namespace.
fn name_label(namespace: &str) -> (String, String) {
    ("kubernetes.io/metadata.name".to_owned(), namespace.to_owned())
}
