//! Sets each node's TTL annotation, which tells the kubelet how long it may cache Secrets and ConfigMaps. The TTL grows
//! with the cluster's size.

use crate::error::Result;
use crate::objects::metadata::annotation;
use crate::runner::{Informer, Informers, Key, Patch, Plan, Reconcile, Target, Wiring};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use parking_lot::Mutex;
use serde_json::json;
use std::sync::Arc;

const TTL_ANNOTATION: &str = "node.alpha.kubernetes.io/ttl";

/// The TTL for a range of cluster sizes.
struct TtlBoundary {
    min_nodes: usize,
    max_nodes: usize,
    seconds: u32,
}

/// The ranges overlap, so that adding and removing one node does not flip the TTL.
const TTL_BOUNDARIES: [TtlBoundary; 5] = [
    TtlBoundary { min_nodes: 0, max_nodes: 100, seconds: 0 },
    TtlBoundary { min_nodes: 90, max_nodes: 500, seconds: 15 },
    TtlBoundary { min_nodes: 450, max_nodes: 1000, seconds: 30 },
    TtlBoundary { min_nodes: 900, max_nodes: 2000, seconds: 60 },
    TtlBoundary { min_nodes: 1800, max_nodes: usize::MAX, seconds: 300 },
];

/// The controller `ttl-controller`.
#[derive(Debug)]
pub(crate) struct TtlController {
    nodes: Informer<Node>,
    /// The index of the current entry in [`TTL_BOUNDARIES`].
    step: Mutex<usize>,
}

impl TtlController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        Self { nodes: informers.get(), step: Mutex::default() }
    }
}

/// Returns the index in [`TTL_BOUNDARIES`] for a cluster of `nodes` nodes, starting from the previous index.
fn next_boundary(mut step: usize, nodes: usize) -> usize {
    while TTL_BOUNDARIES.get(step).is_some_and(|boundary| nodes > boundary.max_nodes) {
        step += 1;
    }
    while TTL_BOUNDARIES.get(step).is_some_and(|boundary| nodes < boundary.min_nodes) {
        step -= 1;
    }
    step
}

impl Reconcile for TtlController {
    /// A node and its desired TTL in seconds.
    type View = (Arc<Node>, u32);

    fn name(&self) -> &'static str {
        "ttl-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Node>();
    }

    async fn observe(&self, key: &Key) -> Result<Option<Self::View>> {
        let Some(node) = self.nodes.get(key) else { return Ok(None) };
        let mut step = self.step.lock();
        *step = next_boundary(*step, self.nodes.count());
        Ok(TTL_BOUNDARIES.get(*step).map(|boundary| (node, boundary.seconds)))
    }

    fn plan(&self, (node, seconds): &Self::View, _: Timestamp) -> Plan {
        if annotation(&node.metadata, TTL_ANNOTATION) == Some(&seconds.to_string()) {
            return Plan::nothing();
        }
        let body = json!({"metadata": {"annotations": {TTL_ANNOTATION: seconds.to_string()}}});
        Plan::of(vec![Patch { target: Target::of(node.as_ref()), subresource: None, body }.into()])
    }
}

#[cfg(test)]
mod tests {
    use super::next_boundary;

    #[test]
    fn ttl_boundaries_have_hysteresis() {
        let mut step = 0;
        for (nodes, expected) in
            [(100, 0), (101, 1), (100, 1), (90, 1), (89, 0), (5000, 4), (1800, 4), (0, 0)]
        {
            step = next_boundary(step, nodes);
            assert_eq!(step, expected, "{nodes}");
        }
    }
}
