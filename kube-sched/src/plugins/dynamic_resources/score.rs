//! Prioritized lists: a node is better the earlier the alternatives are that it meets.

use super::filter::Claims;
use super::{DynamicResources, claims};
use crate::framework::{Cycle, NodeScore, Score, normalize};
use crate::snapshot::{NodeId, Snapshot};

struct Preferences<'a> {
    snapshot: &'a Snapshot,
    claims: Claims<'a>,
}

impl Score for DynamicResources {
    fn compile<'a>(&'a self, cycle: &Cycle<'a>, _: &[NodeId]) -> Option<Box<dyn NodeScore + 'a>> {
        if !claims::any(cycle.pod) {
            return None;
        }
        let claims = Claims::of(self, cycle.snapshot, cycle.pod).ok()??;
        claims.allocator.as_ref().filter(|allocator| allocator.has_alternatives())?;
        Some(Box::new(Preferences { snapshot: cycle.snapshot, claims }))
    }
}

impl NodeScore for Preferences<'_> {
    fn score(&mut self, nodes: &[NodeId], scores: &mut [i64]) {
        for (node, score) in nodes.iter().zip(scores) {
            let both = self.claims.allocator.as_mut().zip(self.snapshot.view(*node).info());
            *score = both.map_or(0, |(allocator, node)| allocator.preference(node));
        }
    }

    fn normalize(&mut self, scores: &mut [i64]) {
        normalize(scores, false);
    }
}
