//! The `InterPodAffinity` Score: preferred pod affinity and anti-affinity.

use super::InterPodAffinity;
use crate::framework::{Cycle, MAX_NODE_SCORE, NodeScore, Score};
use crate::snapshot::{NodeId, WeightedDomainSums};
use crate::terms::TopologyCountKind;

/// The affinity score of each topology domain, by topology key.
struct PodAffinityScorer(Vec<WeightedDomainSums>);

impl Score for InterPodAffinity {
    fn compile<'a>(&'a self, cycle: &Cycle<'a>, _feasible: &[NodeId]) -> Option<Box<dyn NodeScore + 'a>> {
        let preferred = cycle.pod.terms().map_or(&[][..], |terms| &terms.preferred);
        if self.ignore_preferred_terms_of_existing_pods && preferred.is_empty() {
            return None;
        }

        // The terms of existing pods that match the incoming one.
        let mut domain_scores = cycle.snapshot.sum_existing_pod_terms(cycle.pod, |role| match role {
            TopologyCountKind::RequiredAffinity => self.hard_pod_affinity_weight,
            // These counts are weighted already.
            TopologyCountKind::Preferred => 1,
            TopologyCountKind::Matching | TopologyCountKind::RequiredAntiAffinity => 0,
        });

        // The incoming pod's own terms. The snapshot counts their matches only once a pod with them is assigned.
        let keys: Vec<_> = preferred
            .iter()
            .map(|term| (term.term.tally(TopologyCountKind::Matching), term.weight))
            .collect();
        let fork = cycle.snapshot.fork_with_tallies(keys.iter().map(|(key, _)| key));
        let snapshot = fork.as_ref().unwrap_or(cycle.snapshot);
        for (key, weight) in &keys {
            snapshot.add_tally(&mut domain_scores, key, *weight);
        }

        if domain_scores.is_empty() {
            return None;
        }
        Some(Box::new(PodAffinityScorer(domain_scores)))
    }
}

impl NodeScore for PodAffinityScorer {
    fn score(&mut self, nodes: &[NodeId], scores: &mut [i64]) {
        for (node, score) in nodes.iter().zip(scores) {
            *score = self.0.iter().map(|sums| sums.at(*node)).sum();
        }
    }

    /// Applies min-max normalization; if all nodes have the same raw score, they all get zero.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_precision_loss,
        reason = "weights and counts need no more than 52 bits, and the result is between 0 and 100"
    )]
    fn normalize(&mut self, scores: &mut [i64]) {
        let lowest = scores.iter().copied().min().unwrap_or_default();
        let range = scores.iter().copied().max().unwrap_or_default() - lowest;
        for score in scores {
            let share = if range == 0 { 0.0 } else { (*score - lowest) as f64 / range as f64 };
            *score = (MAX_NODE_SCORE as f64 * share) as i64;
        }
    }
}
