//! The `InterPodAffinity` Filter: required pod affinity and anti-affinity.

use super::InterPodAffinity;
use crate::framework::{Cycle, Filter, NodeFilter, Reason, Status};
use crate::snapshot::{NodeView, Snapshot, TopologyPodCounts, WeightedDomainSums};
use crate::terms::{PodTerms, TopologyCountKind};

/// The required terms of the incoming pod, and the required anti-affinity of existing pods.
#[derive(Default)]
struct PodAffinityFilter {
    /// Counts of pods that match all affinity terms, by each term's topology.
    affinity_counts: Vec<TopologyPodCounts>,
    /// Whether the pod is the first of its group: no existing pod matches its affinity terms, but the pod
    /// itself does.
    is_first_in_group: bool,
    /// Counts of pods that match each anti-affinity term.
    anti_affinity_counts: Vec<TopologyPodCounts>,
    /// Counts of existing pods whose anti-affinity terms match the incoming pod.
    existing_anti_affinity_counts: Vec<WeightedDomainSums>,
}

impl Filter for InterPodAffinity {
    fn compile<'a>(&'a self, cycle: &Cycle<'a>) -> Option<Box<dyn NodeFilter + 'a>> {
        let mut filter = match cycle.pod.terms() {
            Some(terms) => compile_pod_terms(cycle, terms),
            None => PodAffinityFilter::default(),
        };
        filter.existing_anti_affinity_counts =
            cycle.snapshot.sum_existing_pod_terms(cycle.pod, |role| match role {
                TopologyCountKind::RequiredAntiAffinity => 1,
                TopologyCountKind::Matching
                | TopologyCountKind::RequiredAffinity
                | TopologyCountKind::Preferred => 0,
            });

        if filter.affinity_counts.is_empty()
            && filter.anti_affinity_counts.is_empty()
            && filter.existing_anti_affinity_counts.is_empty()
        {
            return None;
        }
        Some(Box::new(filter))
    }
}

fn compile_pod_terms(cycle: &Cycle<'_>, terms: &PodTerms) -> PodAffinityFilter {
    let affinity_counts: Vec<_> = terms.affinity_tallies().collect();
    let anti_affinity_keys: Vec<_> =
        terms.anti_affinity.iter().map(|term| term.tally(TopologyCountKind::Matching)).collect();
    // The snapshot keeps per-domain pod counts for these affinity terms only once a pod with the same terms
    // is assigned, so compute missing counts in a copy of the snapshot.
    let fork = cycle.snapshot.fork_with_tallies(affinity_counts.iter().chain(&anti_affinity_keys));
    let snapshot: &Snapshot = fork.as_ref().unwrap_or(cycle.snapshot);

    let affinity_counts: Vec<_> = affinity_counts.iter().filter_map(|key| snapshot.counts(key)).collect();
    let is_first_in_group = affinity_counts.iter().all(|counts| counts.total() == 0)
        && terms.affinity_query.as_ref().is_some_and(|query| snapshot.query_matches(query, cycle.pod));
    PodAffinityFilter {
        is_first_in_group,
        affinity_counts,
        anti_affinity_counts: anti_affinity_keys.iter().filter_map(|key| snapshot.counts(key)).collect(),
        existing_anti_affinity_counts: Vec::new(),
    }
}

impl PodAffinityFilter {
    fn satisfies_affinity(&self, node: NodeView<'_>) -> bool {
        let mut all_terms_match = true;
        for counts in &self.affinity_counts {
            match counts.at(node.id()) {
                Some(count) => all_terms_match &= count > 0,
                // Even the first pod of a group needs a node that has the topology key.
                None => return false,
            }
        }
        all_terms_match || self.is_first_in_group
    }
}

impl NodeFilter for PodAffinityFilter {
    fn check(&mut self, node: NodeView<'_>) -> Result<(), Status> {
        if !self.satisfies_affinity(node) {
            return Err(Status::unresolvable(Reason::PodAffinity));
        }
        if self.anti_affinity_counts.iter().any(|counts| counts.at(node.id()).is_some_and(|count| count > 0))
        {
            return Err(Status::unschedulable(Reason::PodAntiAffinity));
        }
        if self.existing_anti_affinity_counts.iter().any(|sums| sums.at(node.id()) > 0) {
            return Err(Status::unschedulable(Reason::ExistingPodAntiAffinity));
        }
        Ok(())
    }
}
