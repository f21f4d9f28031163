//! The `NodeResourcesFit` Score: ranks nodes by resource utilization.

use super::NodeResourcesFit;
use super::strategy::{ScoredResource, ScoringStrategy};
use crate::framework::{Cycle, NodeScore, ResultDependencies, Score};
use crate::pod::PodInfo;
use crate::resources::{Amounts, nonzero_requests_of_containers};
use crate::snapshot::{NodeId, Snapshot};

struct ResourceAllocationScorer<'a> {
    snapshot: &'a Snapshot,
    strategy: &'a ScoringStrategy,
    resources: Vec<(i64, ScoredResource<'a>)>,
}

impl Score for NodeResourcesFit {
    fn compile<'a>(&'a self, cycle: &Cycle<'a>, _feasible: &[NodeId]) -> Option<Box<dyn NodeScore + 'a>> {
        let requests = scoring_requests(cycle.pod);
        let measured = self.resources.iter().filter_map(|resource| {
            Some((resource.weight, ScoredResource::new(&resource.name, cycle, requests)?))
        });
        let resources = measured.collect();
        Some(Box::new(ResourceAllocationScorer {
            snapshot: cycle.snapshot,
            strategy: &self.strategy,
            resources,
        }))
    }
}

/// Returns the incoming pod's requests for scoring. Upstream ignores pod-level requests for the incoming pod,
/// although it counts them for existing pods.
fn scoring_requests(pod: &PodInfo) -> Amounts {
    if pod.spec().is_some_and(|spec| spec.resources.is_some())
        && let Ok(requests) = nonzero_requests_of_containers(&pod.to_object())
    {
        return requests.base;
    }
    pod.nonzero
}

impl NodeScore for ResourceAllocationScorer<'_> {
    fn score(&mut self, nodes: &[NodeId], scores: &mut [i64]) {
        for (node, score) in nodes.iter().zip(scores) {
            let view = self.snapshot.view(*node);
            let usage = self
                .resources
                .iter()
                .map(|(weight, resource)| (*weight, resource.usage_on(view, view.nonzero_requested())));
            *score = self.strategy.weighted_score(usage);
        }
    }

    fn reach(&self) -> ResultDependencies {
        ScoredResource::dependencies(self.resources.iter().map(|(_, resource)| resource))
    }
}
