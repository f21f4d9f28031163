//! The DRA Score: prefers nodes that satisfy earlier subrequests of prioritized lists.

use super::filter::PodResourceClaims;
use super::{DynamicResources, claims};
use crate::framework::{Cycle, NodeScore, Score, normalize};
use crate::snapshot::{NodeId, Snapshot};

struct PrioritizedListScorer<'a> {
    snapshot: &'a Snapshot,
    claims: PodResourceClaims<'a>,
}

impl Score for DynamicResources {
    fn compile<'a>(&'a self, cycle: &Cycle<'a>, _: &[NodeId]) -> Option<Box<dyn NodeScore + 'a>> {
        if !claims::has_claims(cycle.pod) {
            return None;
        }

        // Claims that cannot be prepared have failed the filter on every node, which reports the status.
        let Ok(Some(claims)) = PodResourceClaims::for_pod(self, cycle.snapshot, cycle.pod) else {
            return None;
        };

        // Without a choice between subrequests, all nodes would get the same score.
        if !claims.allocator.as_ref().is_some_and(|allocator| allocator.has_alternatives()) {
            return None;
        }
        Some(Box::new(PrioritizedListScorer { snapshot: cycle.snapshot, claims }))
    }
}

impl NodeScore for PrioritizedListScorer<'_> {
    fn score(&mut self, nodes: &[NodeId], scores: &mut [i64]) {
        for (node, score) in nodes.iter().zip(scores) {
            *score = match (&mut self.claims.allocator, self.snapshot.view(*node).info()) {
                (Some(allocator), Some(node)) => allocator.score(node),
                _ => 0,
            };
        }
    }

    fn normalize(&mut self, scores: &mut [i64]) {
        normalize(scores, false);
    }
}
