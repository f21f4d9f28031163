//! The Filter phase: searches for feasible nodes.

use fastrand::Rng;

use super::filters::{CompiledFilters, PluginRejection};
use super::{Decision, EquivalenceCache};
use crate::framework::{Cycle, NodeStatus, Observer, ObserverHandle, Profile};
use crate::snapshot::{NodeId, NodeView};

/// The minimum number of feasible nodes to find. Clusters up to this size are always searched completely.
const MIN_FEASIBLE_NODES: usize = 100;
/// The lower bound of the adaptive `percentageOfNodesToScore`.
const MIN_FEASIBLE_NODES_PERCENTAGE: usize = 5;

/// The number of feasible nodes at which the search stops, given the profile's percentage and the number of
/// `nodes` in the cluster.
#[must_use]
pub(crate) fn feasible_nodes_to_find(percentage: Option<u8>, nodes: usize) -> usize {
    if nodes < MIN_FEASIBLE_NODES {
        return nodes;
    }
    let percentage = match percentage {
        Some(percentage) if percentage > 0 => usize::from(percentage),
        _ => 50_usize.saturating_sub(nodes / 125).max(MIN_FEASIBLE_NODES_PERCENTAGE),
    };
    (nodes * percentage / 100).max(MIN_FEASIBLE_NODES)
}

/// Runs the filters of one scheduling attempt, using cached results from earlier attempts.
pub(super) struct FeasibleNodeFinder<'a, 'r> {
    cycle: Cycle<'a>,
    profile: &'a Profile,
    filters: CompiledFilters<'a>,
    reuse: Option<&'r mut EquivalenceCache>,
}

impl<'a, 'r> FeasibleNodeFinder<'a, 'r> {
    pub(super) fn new(
        cycle: &Cycle<'a>,
        profile: &'a Profile,
        filters: CompiledFilters<'a>,
        reuse: Option<&'r mut EquivalenceCache>,
    ) -> Self {
        Self { cycle: *cycle, profile, filters, reuse }
    }

    /// Filters a node, both with and without its nominated pods.
    fn check<O>(
        &mut self,
        node: NodeView<'_>,
        observer: &mut ObserverHandle<'_, O>,
    ) -> Result<(), PluginRejection>
    where
        O: Observer + ?Sized,
    {
        match &mut self.reuse {
            Some(reuse) => {
                let filters = &mut self.filters;
                let node_local = reuse.verdict(node, || filters.check_node_local(node, observer));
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

        let stamp = (!snapshot.is_nominated(pod, node.id())).then(|| node.stamp());
        let cached = self.reuse.as_ref().and_then(|reuse| reuse.nominated_verdict(node.id(), stamp?));
        if let Some(verdict) = cached {
            return verdict.clone();
        }

        let Some(fork) = snapshot.with_nominated(pod, node) else { return Ok(()) };
        let mut no_observer = ();
        let cycle = Cycle { snapshot: &fork, pod };
        let observer = &mut ObserverHandle::new(&mut no_observer);
        let mut filters = CompiledFilters::compile(&cycle, self.profile, observer);
        let verdict = filters.check(fork.view(node.id()), observer);

        if let (Some(reuse), Some(stamp), false) = (&mut self.reuse, stamp, filters.has_cluster_wide()) {
            reuse.cache_nominated_verdict(node.id(), stamp, verdict.clone());
        }
        verdict
    }

    /// Reports the number of nodes that each filter was evaluated on.
    pub(super) fn report_filter_evaluations<O: Observer + ?Sized>(
        &self,
        observer: &mut ObserverHandle<'_, O>,
    ) {
        self.filters.report_filter_evaluations(observer);
    }

    /// Filters nodes until enough are feasible. Fails only on a plugin error.
    pub(super) fn search<O>(
        &mut self,
        candidates: Option<&[NodeId]>,
        rng: &mut Rng,
        decision: &mut Decision,
        observer: &mut ObserverHandle<'_, O>,
    ) -> Result<(), PluginRejection>
    where
        O: Observer + ?Sized,
    {
        let snapshot = self.cycle.snapshot;
        if let Some(node) = self.cycle.pod.nominated_node().and_then(|name| snapshot.node(name))
            && self.check(node, observer).is_ok()
        {
            decision.feasible.push(node.id());
            return Ok(());
        }

        let nodes = candidates.map_or(decision.total_nodes, <[_]>::len);
        let nodes_to_find = feasible_nodes_to_find(self.profile.percentage_of_nodes_to_score, nodes);
        decision.feasible.reserve(nodes_to_find);
        if let Some(reuse) = &self.reuse {
            decision.refused.reserve(reuse.last_rejected_count);
        }

        let start = if nodes > nodes_to_find { rng.usize(..nodes) } else { 0 };
        for position in (start..nodes).chain(0..start) {
            let node = match candidates {
                Some(list) => snapshot.view(list.get(position).copied().unwrap_or_default()),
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

        if let Some(reuse) = &mut self.reuse {
            reuse.last_rejected_count = decision.refused.len();
        }
        Ok(())
    }
}

/// Compiles all filters and runs them on one node.
pub(super) fn check_filters(
    cycle: &Cycle<'_>,
    profile: &Profile,
    node: NodeId,
) -> Result<(), PluginRejection> {
    let mut no_observer = ();
    let observer = &mut ObserverHandle::new(&mut no_observer);
    CompiledFilters::compile(cycle, profile, observer).check(cycle.snapshot.view(node), observer)
}
