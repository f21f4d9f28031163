//! Node inclusion policies: the nodes whose pods count towards a topology spread constraint.

use super::SpreadConstraints;
use crate::framework::Cycle;
use crate::plugins::node_affinity::RequiredNodeAffinity;
use crate::plugins::taints::find_untolerated_taint;
use crate::snapshot::{ChunkedCowVec, NodeDomains, NodeId, NodeView, Snapshot, TopologyPodCounts};
use crate::terms::{NodeInclusionPolicy, SpreadConstraint};

/// Decides, by `nodeAffinityPolicy` and `nodeTaintsPolicy`, whether a node counts towards a constraint.
pub(super) struct NodeInclusionPolicies<'a> {
    node_affinity: Option<RequiredNodeAffinity<'a>>,
    /// Whether the pod tolerates each distinct list of node taints, by the list's interned ID.
    tolerated: Vec<bool>,
    /// Whether all topology keys are required and some node lacks one.
    has_missing_keys: bool,
}

/// The number of matching pods in each domain that has eligible nodes.
pub(super) struct DomainPodCounts {
    pub(super) counts: TopologyPodCounts,
    /// The smallest count of any domain; `None` if there are no domains.
    pub(super) min_count: Option<i64>,
    pub(super) domains: usize,
}

/// The topology keys that a node must have to count for a pod's constraints, as each node's domain for each key.
pub(super) struct TopologyKeys(Vec<NodeDomains>);

impl TopologyKeys {
    pub(super) fn new(snapshot: &Snapshot, constraints: &SpreadConstraints<'_>) -> Self {
        if constraints.allows_missing_keys {
            return Self(Vec::new());
        }
        let domains = constraints.list.iter().filter_map(|constraint| snapshot.domains(&constraint.topology));
        Self(domains.map(|(node_domains, _)| node_domains).collect())
    }

    pub(super) fn are_on(&self, node: NodeId) -> bool {
        self.0.iter().all(|domains| domains.get(node).is_some())
    }
}

impl<'a> NodeInclusionPolicies<'a> {
    /// Prepares the node inclusion policies of the pod's spread constraints. `snapshot` must maintain the
    /// matching pod counts of all these constraints.
    pub(super) fn new(cycle: &Cycle<'a>, snapshot: &Snapshot, constraints: &SpreadConstraints<'_>) -> Self {
        let mut tolerated = Vec::new();
        if constraints.list.iter().any(|constraint| constraint.node_taints == NodeInclusionPolicy::Honor) {
            let tolerations = cycle.pod.tolerations();
            let sets = cycle.snapshot.taint_sets();
            tolerated = sets.map(|taints| find_untolerated_taint(tolerations, taints).is_none()).collect();
        }

        let has_missing_keys = !constraints.allows_missing_keys
            && constraints.list.iter().any(|constraint| !snapshot.covers_all_nodes(&constraint.topology));
        Self { node_affinity: RequiredNodeAffinity::for_pod(cycle), tolerated, has_missing_keys }
    }

    /// Whether every node is eligible for `constraint`.
    fn includes_all_nodes(&self, constraint: &SpreadConstraint) -> bool {
        !self.has_missing_keys
            && (constraint.node_affinity == NodeInclusionPolicy::Ignore || self.node_affinity.is_none())
            && (constraint.node_taints == NodeInclusionPolicy::Ignore
                || self.tolerated.iter().all(|tolerated| *tolerated))
    }

    fn includes(&self, constraint: &SpreadConstraint, node: NodeView<'_>) -> bool {
        if constraint.node_affinity == NodeInclusionPolicy::Honor
            && let Some(affinity) = &self.node_affinity
            && !affinity.matches(node)
        {
            return false;
        }
        constraint.node_taints == NodeInclusionPolicy::Ignore
            || self.tolerated.get(node.taint_set() as usize) != Some(&false)
    }

    /// Counts the matching pods per domain for one constraint.
    pub(super) fn count_domains(
        &self,
        snapshot: &Snapshot,
        constraints: &SpreadConstraints<'_>,
        constraint: &SpreadConstraint,
    ) -> Option<DomainPodCounts> {
        self.count_domains_over(snapshot.nodes(), snapshot, constraints, constraint)
    }

    /// Counts the matching pods per topology domain without computing the minimum, so that nodes without
    /// matching pods can be skipped.
    pub(super) fn counts(
        &self,
        snapshot: &Snapshot,
        constraints: &SpreadConstraints<'_>,
        constraint: &SpreadConstraint,
    ) -> Option<TopologyPodCounts> {
        // The candidates are looked up lazily, since they are not needed if all nodes are eligible.
        let nodes = std::iter::once_with(|| snapshot.candidate_nodes(&constraint.query)).flatten();
        let nodes = nodes.map(|node| snapshot.view(node));
        Some(self.count_domains_over(nodes, snapshot, constraints, constraint)?.counts)
    }

    fn count_domains_over<'s>(
        &self,
        nodes: impl Iterator<Item = NodeView<'s>>,
        snapshot: &Snapshot,
        constraints: &SpreadConstraints<'_>,
        constraint: &SpreadConstraint,
    ) -> Option<DomainPodCounts> {
        // The snapshot's own counts cover all nodes.
        if self.includes_all_nodes(constraint) {
            let key = constraint.by_domain();
            let counts = snapshot.counts(&key)?;
            let by_domain = snapshot.domain_counts(&key);
            return Some(DomainPodCounts {
                counts,
                min_count: by_domain.iter().copied().min(),
                domains: by_domain.len(),
            });
        }

        // A domain stays `None` unless it has an eligible node.
        let keys = TopologyKeys::new(snapshot, constraints);
        let (node_domains, bound) = snapshot.domains(&constraint.topology)?;
        let by_node = snapshot.counts(&constraint.by_node())?;
        let mut by_domain: Vec<Option<i64>> = vec![None; bound];
        for node in nodes.filter(|node| keys.are_on(node.id()) && self.includes(constraint, *node)) {
            let domain = node_domains.get(node.id());
            if let Some(count) = domain.and_then(|domain| by_domain.get_mut(domain)) {
                *count = Some(count.unwrap_or_default() + by_node.at(node.id()).unwrap_or_default());
            }
        }

        let min_count = by_domain.iter().flatten().copied().min();
        let domains = by_domain.iter().flatten().count();
        let mut counts = ChunkedCowVec::default();
        for count in by_domain {
            counts.push(count.unwrap_or_default());
        }
        Some(DomainPodCounts { counts: TopologyPodCounts::new(node_domains, counts), min_count, domains })
    }
}
