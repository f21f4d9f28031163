//! The `NodeResourcesBalancedAllocation` plugin.

use std::collections::BTreeSet;

use serde::Deserialize;

use super::node_fit::{ResourceWeight, ScoredResource, Usage, cpu_and_memory};
use crate::Error;
use crate::field_error::FieldErrors;
use crate::framework::{Cycle, MAX_NODE_SCORE, NodeScore, Plugin, PluginArgs, ResultDependencies, Score};
use crate::plugins::args::{decode, errors_to_result};
use crate::snapshot::{NodeId, Snapshot};

/// The Kubernetes minor version from which the score is the change in a node's balance, not the balance itself.
const SCORES_IMPROVEMENT_SINCE: u32 = 36;

/// Prefers nodes whose utilization the pod makes more balanced across resources. Before 1.36, prefers those that
/// are most balanced with the pod.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct NodeResourcesBalancedAllocation {
    /// The resources to balance, each with weight 1. Default: CPU and memory.
    pub(crate) resources: Vec<ResourceWeight>,
}

impl Default for NodeResourcesBalancedAllocation {
    fn default() -> Self {
        Self { resources: cpu_and_memory() }
    }
}

impl NodeResourcesBalancedAllocation {
    /// The plugin's name.
    pub const NAME: &str = "NodeResourcesBalancedAllocation";

    /// Parses `NodeResourcesBalancedAllocationArgs`.
    ///
    /// # Errors
    /// [`Error::PluginArgs`] for unknown fields, duplicate resources and weights other than 1.
    pub fn from_args(args: &PluginArgs) -> Result<Self, Error> {
        let mut plugin: Self = decode(Self::NAME, args, &["resources"])?;
        if plugin.resources.is_empty() {
            plugin.resources = cpu_and_memory();
        }

        let mut errors = FieldErrors::default();
        let mut seen = BTreeSet::new();
        for (index, ResourceWeight { name, weight }) in plugin.resources.iter_mut().enumerate() {
            if !seen.insert(name.clone()) {
                errors.duplicate(format_args!("resources[{index}].name"), format_args!("{name:?}"));
            }
            match *weight {
                // An unset weight defaults to 1.
                0 | 1 => *weight = 1,
                other => errors.invalid(format_args!("resources[{index}].weight"), other, "must be 1"),
            }
        }
        errors_to_result(Self::NAME, errors)?;
        Ok(plugin)
    }
}

impl Plugin for NodeResourcesBalancedAllocation {
    fn name(&self) -> &'static str {
        Self::NAME
    }

    crate::takes_part!(Score);
}

struct BalancedAllocationScorer<'a> {
    snapshot: &'a Snapshot,
    resources: Vec<ScoredResource<'a>>,
}

impl Score for NodeResourcesBalancedAllocation {
    /// Skips scoring for pods that request none of the balanced resources, because such pods would otherwise
    /// all land on the same node.
    fn compile<'a>(&'a self, cycle: &Cycle<'a>, _feasible: &[NodeId]) -> Option<Box<dyn NodeScore + 'a>> {
        let resources: Vec<_> = self
            .resources
            .iter()
            .filter_map(|resource| ScoredResource::new(&resource.name, cycle, cycle.pod.requests.base))
            .collect();
        if resources.iter().all(|resource| resource.pod_request() == 0) {
            return None;
        }
        Some(Box::new(BalancedAllocationScorer { snapshot: cycle.snapshot, resources }))
    }
}

/// The standard deviation of the requested fractions, over the resources that the node has.
#[expect(clippy::cast_precision_loss, reason = "a share of a hundred needs no more than 52 bits")]
fn std_deviation(usage: impl Iterator<Item = Usage> + Clone) -> f64 {
    let fractions = usage
        .filter(|usage| usage.capacity != 0)
        .map(|usage| (usage.requested as f64 / usage.capacity as f64).min(1.0));
    let count = fractions.clone().count();
    match count {
        0 | 1 => 0.0,
        // For two resources, the standard deviation is half their difference, which avoids the extra rounding
        // of the general formula.
        2 => (fractions.reduce(|a, b| a - b).unwrap_or_default() / 2.0).abs(),
        _ => {
            let mean = fractions.clone().sum::<f64>() / count as f64;
            (fractions.map(|share| (share - mean) * (share - mean)).sum::<f64>() / count as f64).sqrt()
        }
    }
}

/// Scores the balance of a node's utilization, from 50 to 100.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_precision_loss,
    reason = "the result is between 0 and 100"
)]
fn balance(usage: impl Iterator<Item = Usage> + Clone) -> i64 {
    ((1.0 - std_deviation(usage)) * MAX_NODE_SCORE as f64) as i64
}

impl NodeScore for BalancedAllocationScorer<'_> {
    fn score(&mut self, nodes: &[NodeId], scores: &mut [i64]) {
        const HALF: i64 = MAX_NODE_SCORE / 2;
        for (node, score) in nodes.iter().zip(scores) {
            let view = self.snapshot.view(*node);
            *score = balance(self.resources.iter().map(|resource| resource.usage_on(view, view.requested())));
            if self.snapshot.is_at_least(SCORES_IMPROVEMENT_SINCE) {
                let before = balance(self.resources.iter().map(|resource| {
                    let with_pod = resource.usage_on(view, view.requested());
                    Usage { requested: with_pod.requested - resource.pod_request(), ..with_pod }
                }));
                // An unchanged balance scores 75, and the range stays 50 to 100.
                *score = HALF + (HALF + *score - before) / 2;
            }
        }
    }

    fn reach(&self) -> ResultDependencies {
        ScoredResource::dependencies(self.resources.iter())
    }
}
