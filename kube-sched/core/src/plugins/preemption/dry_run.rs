//! The preemption dry run, which selects the victims on a node.

use std::sync::Arc;

use super::candidate::{PreemptionCandidate, importance_key};
use crate::framework::{Cycle, ObserverHandle, Profile, ResultDependencies, Status};
use crate::pod::PodInfo;
use crate::schedule::CompiledFilters;
use crate::snapshot::{DryRunUpdateScope, NodeId, Snapshot};

/// Simulates preemption on all nodes in one copy-on-write copy of the snapshot. The copy is restored after
/// each node, so that little of its data is duplicated.
pub(super) struct PreemptionDryRun<'a> {
    cycle: Cycle<'a>,
    profile: &'a Profile,
    /// The pod's filters, compiled once for all dry runs: removing victims changes none of their inputs
    /// except the node that is passed to them.
    filters: CompiledFilters<'a>,
    fork: Snapshot,
    /// The inputs that the filters have read so far for the node that is being evaluated.
    dependencies: ResultDependencies,
}

/// The result of the dry run on one node.
pub(super) struct NodeEvaluation {
    pub(super) outcome: Result<PreemptionCandidate, Status>,
    /// Only an outcome that depends on the node alone can be cached.
    pub(super) dependencies: ResultDependencies,
}

impl<'a> PreemptionDryRun<'a> {
    pub(super) fn new(cycle: &Cycle<'a>, profile: &'a Profile) -> Self {
        let filters = CompiledFilters::compile(cycle, profile, &mut ObserverHandle::new(&mut ()));
        Self {
            cycle: *cycle,
            profile,
            filters,
            fork: cycle.snapshot.fork(),
            dependencies: ResultDependencies::Node,
        }
    }

    /// Returns the node's generation, under which its dry-run result is cached, or `None` if the result
    /// cannot be reused for equivalent pods.
    pub(super) fn stamp(&self, node: NodeId) -> Option<u64> {
        let snapshot = self.cycle.snapshot;
        if snapshot.is_nominated(self.cycle.pod, node) {
            return None;
        }
        Some(snapshot.view(node).stamp())
    }

    /// Runs the preemption dry run on a node.
    pub(super) fn evaluate(&mut self, node: NodeId) -> NodeEvaluation {
        self.dependencies = if self.filters.has_cluster_wide() {
            ResultDependencies::Cluster
        } else {
            ResultDependencies::Node
        };
        let outcome = self.select_victims(node);
        NodeEvaluation { outcome, dependencies: self.dependencies }
    }

    /// Returns whether removing a victim from the node must update only that node, or also the cluster-wide
    /// topology counts.
    fn extent(&self, node: NodeId) -> DryRunUpdateScope {
        let everything = self.filters.has_cluster_wide() || self.cycle.snapshot.has_nominated(node);
        if everything { DryRunUpdateScope::Cluster } else { DryRunUpdateScope::Node }
    }

    /// Selects the least important pods whose removal from `node` lets the pod fit.
    fn select_victims(&mut self, node: NodeId) -> Result<PreemptionCandidate, Status> {
        let pods = self.cycle.snapshot.view(node).pods().iter();
        let mut lower_priority: Vec<_> =
            pods.filter(|pod| pod.priority < self.cycle.pod.priority).cloned().collect();
        if lower_priority.is_empty() {
            return Err(Status::unresolvable("No preemption victims found for incoming pod"));
        }

        // If the pod does not fit even without all of them, no selection will do.
        let extent = self.extent(node);
        for pod in &lower_priority {
            self.fork.suspend(node, pod, extent);
        }
        if let Err(status) = self.fits(node) {
            self.restore(node, &lower_priority, extent);
            return Err(status);
        }

        lower_priority.sort_by_key(|pod| importance_key(pod));
        let candidate = self.reprieve(node, lower_priority, extent);
        self.restore(node, candidate.victims(), extent);
        Ok(candidate)
    }

    /// Puts suspended pods back, which leaves the copy ready for the next node.
    fn restore(&mut self, node: NodeId, pods: &[Arc<PodInfo>], extent: DryRunUpdateScope) {
        for pod in pods {
            self.fork.resume(node, pod, extent);
        }
    }

    /// Reprieves as many of the removed pods as possible: first those whose eviction would violate a PDB,
    /// then the others by importance.
    fn reprieve(
        &mut self,
        node: NodeId,
        suspended: Vec<Arc<PodInfo>>,
        extent: DryRunUpdateScope,
    ) -> PreemptionCandidate {
        let violates = self.cycle.snapshot.pdb_violations(&suspended);
        let mut victims = Vec::new();
        for (pod, &violates) in suspended.iter().zip(&violates) {
            if violates && !self.try_reprieve(node, pod, extent) {
                victims.push(Arc::clone(pod));
            }
        }
        let violations = victims.len();
        for (pod, &violates) in suspended.iter().zip(&violates) {
            if !violates && !self.try_reprieve(node, pod, extent) {
                victims.push(Arc::clone(pod));
            }
        }

        // Each pass keeps the order of importance, but the two together do not.
        if violations > 0 {
            victims.sort_by_key(|pod| importance_key(pod));
        }
        PreemptionCandidate::new(node, victims, violations)
    }

    /// Adds a pod back, and removes it again if the preemptor no longer fits. Returns whether the pod stays.
    fn try_reprieve(&mut self, node: NodeId, pod: &Arc<PodInfo>, extent: DryRunUpdateScope) -> bool {
        self.fork.resume(node, pod, extent);
        let stays = self.fits(node).is_ok();
        if !stays {
            self.fork.suspend(node, pod, extent);
        }
        stays
    }

    fn fits(&mut self, node: NodeId) -> Result<(), Status> {
        let pod = self.cycle.pod;
        let view = self.fork.view(node);
        let mut no_observer = ();
        let observer = &mut ObserverHandle::new(&mut no_observer);
        self.filters.check_node_local(view, observer).map_err(|(_, status)| status)?;

        // Filters that count pods in other places than this node have to see the victims gone.
        let cycle = Cycle { snapshot: &self.fork, pod };
        if let Some(mut wide) = self.filters.compile_cluster_wide(&cycle, self.profile) {
            wide.check(view, observer).map_err(|(_, status)| status)?;
        }

        // The pod must also leave room for those that are nominated to this node.
        let Some(fork) = self.fork.with_nominated(pod, view) else { return Ok(()) };
        let cycle = Cycle { snapshot: &fork, pod };
        let mut filters = CompiledFilters::compile(&cycle, self.profile, observer);
        // A nominated pod can bring in a cluster-wide filter that the pod alone does not need.
        if filters.has_cluster_wide() {
            self.dependencies = ResultDependencies::Cluster;
        }
        filters.check(fork.view(node), observer).map_err(|(_, status)| status)
    }
}
