//! The `NodeResourcesFit` plugin, which filters nodes by free resources and scores them by utilization.

mod args;
mod filter;
mod hints;
mod score;
mod strategy;

#[cfg(test)]
mod tests;

use crate::framework::Plugin;

pub(crate) use strategy::{ResourceWeight, ScoringStrategy};
pub(super) use strategy::{ScoredResource, Usage, cpu_and_memory, interpolate};

/// Rejects nodes without enough free resources, and scores the others by their utilization with the pod added.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeResourcesFit {
    /// Extended resources that the filter ignores. Default: none.
    pub ignored_resources: Vec<String>,
    /// Groups of extended resources to ignore, by the part of the name before the slash. Default: none.
    pub ignored_resource_groups: Vec<String>,
    /// The scoring strategy. Default: `LeastAllocated`.
    pub(crate) strategy: ScoringStrategy,
    /// The resources that are scored. Default: CPU and memory, with equal weights.
    pub(crate) resources: Vec<ResourceWeight>,
}

impl Default for NodeResourcesFit {
    fn default() -> Self {
        Self {
            ignored_resources: Vec::new(),
            ignored_resource_groups: Vec::new(),
            strategy: ScoringStrategy::default(),
            resources: cpu_and_memory(),
        }
    }
}

impl NodeResourcesFit {
    /// The plugin's name.
    pub const NAME: &str = "NodeResourcesFit";
}

impl Plugin for NodeResourcesFit {
    fn name(&self) -> &'static str {
        Self::NAME
    }

    crate::takes_part!(Filter, Score, QueueingHints);
}
