//! The Filter phase: searches for feasible nodes.
//!
//! A large cluster is not searched completely. The search starts at a random node, and stops once it has found
//! enough feasible nodes to score.

use fastrand::Rng;

use super::filters::{CompiledFilters, PluginRejection};
use super::{Decision, EquivalenceCache};
use crate::framework::{Cycle, NodeStatus, Observer, ObserverHandle, Profile};
use crate::snapshot::{NodeId, NodeView};

/// The minimum number of feasible nodes to find. Clusters up to this size are always searched completely.
const MIN_FEASIBLE_NODES: usize = 100;
/// The adaptive `percentageOfNodesToScore` starts at this value, and shrinks as the cluster grows.
const MAX_ADAPTIVE_PERCENTAGE: usize = 50;
/// The adaptive percentage drops by one point for each this many nodes.
const NODES_PER_PERCENTAGE_POINT: usize = 125;
/// The lower bound of the adaptive percentage.
const MIN_ADAPTIVE_PERCENTAGE: usize = 5;

/// The number of feasible nodes at which the search stops, given the profile's percentage and the number of
/// `nodes` in the cluster.
#[must_use]
pub(crate) fn feasible_nodes_to_find(percentage: Option<u8>, nodes: usize) -> usize {
    if nodes < MIN_FEASIBLE_NODES {
        return nodes;
    }

    let percentage = match percentage {
        Some(0) | None => {
            let reduction = nodes / NODES_PER_PERCENTAGE_POINT;
            MAX_ADAPTIVE_PERCENTAGE.saturating_sub(reduction).max(MIN_ADAPTIVE_PERCENTAGE)
        }
        Some(percentage) => usize::from(percentage),
    };
    (nodes * percentage / 100).max(MIN_FEASIBLE_NODES)
}

/// Runs the filters of one scheduling attempt, using cached results from earlier attempts.
pub(super) struct FeasibleNodeFinder<'a, 'c> {
    cycle: Cycle<'a>,
    profile: &'a Profile,
    filters: CompiledFilters<'a>,
    cache: Option<&'c mut EquivalenceCache>,
}

impl<'a, 'c> FeasibleNodeFinder<'a, 'c> {
    pub(super) fn new(
        cycle: &Cycle<'a>,
        profile: &'a Profile,
        filters: CompiledFilters<'a>,
        cache: Option<&'c mut EquivalenceCache>,
    ) -> Self {
        Self { cycle: *cycle, profile, filters, cache }
    }

    /// Filters the `candidates`, or else all nodes, until enough are feasible. Each node that was tried is added to the
    /// decision as feasible or refused. Fails only on a plugin error.
    pub(super) fn search<O: Observer + ?Sized>(
        &mut self,
        candidates: Option<&[NodeId]>,
        rng: &mut Rng,
        decision: &mut Decision,
        observer: &mut ObserverHandle<'_, O>,
    ) -> Result<(), PluginRejection> {
        let snapshot = self.cycle.snapshot;

        // Room has been made for the pod on its nominated node, so no other node is tried if it fits there.
        if let Some(name) = self.cycle.pod.nominated_node()
            && let Some(node) = snapshot.node(name)
            && self.check(node, observer).is_ok()
        {
            decision.feasible.push(node.id());
            return Ok(());
        }

        let node_count = match candidates {
            Some(candidates) => candidates.len(),
            None => decision.total_nodes,
        };
        let nodes_to_find = feasible_nodes_to_find(self.profile.percentage_of_nodes_to_score, node_count);
        decision.feasible.reserve(nodes_to_find);
        if let Some(cache) = &self.cache {
            decision.refused.reserve(cache.last_rejected_count);
        }

        // A search that may stop early starts at a random node, so that the first nodes are not preferred.
        let start = if node_count > nodes_to_find { rng.usize(..node_count) } else { 0 };
        for position in (start..node_count).chain(0..start) {
            let node = match candidates {
                Some(candidates) => snapshot.view(candidates[position]),
                None => snapshot.at_position(position),
            };
            match self.check(node, observer) {
                Ok(()) => decision.feasible.push(node.id()),
                Err((plugin, status)) if status.is_rejection() => {
                    decision.refused.push(NodeStatus { node: node.id(), plugin, status });
                }
                Err(failure) => return Err(failure),
            }
            if decision.feasible.len() >= nodes_to_find {
                break;
            }
        }

        if let Some(cache) = &mut self.cache {
            cache.last_rejected_count = decision.refused.len();
        }
        Ok(())
    }

    /// Reports the number of nodes that each filter was evaluated on.
    pub(super) fn report_filter_evaluations<O: Observer + ?Sized>(
        &self,
        observer: &mut ObserverHandle<'_, O>,
    ) {
        self.filters.report_filter_evaluations(observer);
    }

    /// Filters a node, both without and with its nominated pods. It must pass both times: a nominated pod needs its
    /// room, but may never arrive to satisfy this pod's affinity.
    fn check<O: Observer + ?Sized>(
        &mut self,
        node: NodeView<'_>,
        observer: &mut ObserverHandle<'_, O>,
    ) -> Result<(), PluginRejection> {
        match &mut self.cache {
            Some(cache) => {
                let node_local = cache.verdict(node, || self.filters.check_node_local(node, observer));
                self.filters.check_with_cached(node, node_local, observer)?;
            }
            None => self.filters.check(node, observer)?,
        }
        self.check_with_nominated(node)
    }

    /// Filters a node as if its nominated pods of equal or higher priority were already running on it.
    fn check_with_nominated(&mut self, node: NodeView<'_>) -> Result<(), PluginRejection> {
        let Cycle { snapshot, pod } = self.cycle;
        if !snapshot.has_nominated(node.id()) {
            return Ok(());
        }

        // A pod does not compete with its own nomination, so there its result differs from that of equivalent pods.
        let is_cacheable = !snapshot.is_nominated(pod, node.id());
        if is_cacheable
            && let Some(cache) = &self.cache
            && let Some(verdict) = cache.nominated_verdict(node)
        {
            return verdict.clone();
        }

        // The filters are compiled again, because what they precompute depends on the pods in the snapshot.
        let Some(fork) = snapshot.with_nominated(pod, node) else { return Ok(()) };
        let mut no_observer = ();
        let observer = &mut ObserverHandle::new(&mut no_observer);
        let mut filters = CompiledFilters::compile(&Cycle { snapshot: &fork, pod }, self.profile, observer);
        let verdict = filters.check(fork.view(node.id()), observer);

        if is_cacheable
            && !filters.has_cluster_wide()
            && let Some(cache) = &mut self.cache
        {
            cache.insert_nominated_verdict(node, verdict.clone());
        }
        verdict
    }
}
