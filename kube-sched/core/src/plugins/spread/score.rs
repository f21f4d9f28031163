//! The `PodTopologySpread` Score, for `ScheduleAnyway` constraints.

use super::PodTopologySpread;
use super::inclusion::{NodeInclusionPolicies, TopologyKeys};
use crate::framework::{Cycle, MAX_NODE_SCORE, NodeScore, Score};
use crate::snapshot::{NodeId, TopologyPodCounts};
use crate::terms::{HOSTNAME, SpreadConstraint, WhenUnsatisfiable};

/// The scoring inputs of one constraint.
struct ConstraintScoringInputs {
    /// Per-domain counts, used only to tell whether a node has the topology key.
    membership: TopologyPodCounts,
    counts: TopologyPodCounts,
    /// The topology normalizing weight, which grows with the number of domains: one pod matters less when
    /// there are few.
    weight: f64,
    max_skew: i64,
}

struct TopologySpreadScorer {
    list: Vec<ConstraintScoringInputs>,
    /// Whether nodes that lack a topology key are scored too.
    allows_missing_keys: bool,
    /// The indices of the nodes that were ignored for lacking a topology key, set by `score`.
    ignored: Vec<usize>,
}

impl Score for PodTopologySpread {
    fn compile<'a>(&'a self, cycle: &Cycle<'a>, feasible: &[NodeId]) -> Option<Box<dyn NodeScore + 'a>> {
        let constraints = self.constraints(cycle, WhenUnsatisfiable::ScheduleAnyway)?;

        // The snapshot counts a constraint's matches only once a pod with it is assigned. A copy counts the others.
        let keys: Vec<_> = constraints.list.iter().flat_map(SpreadConstraint::tallies).collect();
        let fork = cycle.snapshot.fork_with_tallies(&keys);
        let snapshot = fork.as_ref().unwrap_or(cycle.snapshot);
        let inclusion = NodeInclusionPolicies::new(cycle, snapshot, &constraints);

        let required_keys = TopologyKeys::new(snapshot, &constraints);
        let scorable: Vec<NodeId> =
            feasible.iter().copied().filter(|node| required_keys.are_on(*node)).collect();

        let mut list = Vec::new();
        for constraint in constraints.list.iter() {
            let Some(membership) = snapshot.counts(&constraint.by_domain()) else { continue };
            // For the hostname, every node is a domain of its own.
            let (counts, domains) = if *constraint.topology == *HOSTNAME {
                (snapshot.counts(&constraint.by_node()), scorable.len())
            } else {
                (inclusion.counts(snapshot, &constraints, constraint), count_domains(&membership, &scorable))
            };
            let Some(counts) = counts else { continue };
            list.push(ConstraintScoringInputs {
                membership,
                counts,
                weight: topology_weight(domains),
                max_skew: constraint.max_skew,
            });
        }
        Some(Box::new(TopologySpreadScorer {
            list,
            allows_missing_keys: constraints.allows_missing_keys,
            ignored: Vec::new(),
        }))
    }
}

/// Counts the domains that the nodes are in. As in upstream, nodes without the topology key form one extra domain.
fn count_domains(counts: &TopologyPodCounts, nodes: &[NodeId]) -> usize {
    let mut domains: Vec<_> = nodes.iter().map(|node| counts.domain(*node)).collect();
    domains.sort_unstable();
    domains.dedup();
    domains.len()
}

/// Returns upstream's `topologyNormalizingWeight`. Adding 2 keeps the logarithm positive for any number of domains.
#[expect(clippy::cast_precision_loss, reason = "numbers of nodes need no more than 52 bits")]
fn topology_weight(domains: usize) -> f64 {
    (domains as f64 + 2.0).ln()
}

impl TopologySpreadScorer {
    /// Returns a node's raw score, where lower is better; `None` if it lacks a required topology key.
    #[expect(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        reason = "numbers of pods need no more than 52 bits"
    )]
    fn raw_score(&self, node: NodeId) -> Option<i64> {
        let mut sum = 0.0;
        for ConstraintScoringInputs { membership, counts, weight, max_skew } in &self.list {
            // Per-node counts exist even for a node without the hostname label, so `counts` alone cannot tell.
            let has_topology_key = membership.domain(node).is_some();
            let count = if has_topology_key { counts.at(node) } else { None };
            match count {
                // A larger `maxSkew` raises the cost of all nodes alike, which dilutes the differences between them.
                Some(count) => sum += count as f64 * weight + (max_skew - 1) as f64,
                None if self.allows_missing_keys => {}
                None => return None,
            }
        }
        Some(sum.round() as i64)
    }
}

impl NodeScore for TopologySpreadScorer {
    fn score(&mut self, nodes: &[NodeId], scores: &mut [i64]) {
        self.ignored.clear();
        for (index, (node, score)) in nodes.iter().zip(scores).enumerate() {
            match self.raw_score(*node) {
                Some(cost) => *score = cost,
                None => {
                    *score = 0;
                    self.ignored.push(index);
                }
            }
        }
    }

    fn normalize(&mut self, scores: &mut [i64]) {
        let mut ignored = vec![false; scores.len()];
        for index in &self.ignored {
            if let Some(ignored) = ignored.get_mut(*index) {
                *ignored = true;
            }
        }

        let scored = scores.iter().zip(&ignored).filter(|(_, ignored)| !**ignored).map(|(score, _)| *score);
        let min = scored.clone().min().unwrap_or_default();
        let max = scored.max().unwrap_or_default();

        // The raw scores are costs, so the scale is reversed.
        for (score, ignored) in scores.iter_mut().zip(&ignored) {
            *score = match (ignored, max) {
                (true, _) => 0,
                (false, 0) => MAX_NODE_SCORE,
                (false, max) => MAX_NODE_SCORE * (max + min - *score) / max,
            };
        }
    }
}
