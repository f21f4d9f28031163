//! A per-node cache of preemption dry-run results.

use super::candidate::PreemptionCandidate;
use super::dry_run::{NodeEvaluation, PreemptionDryRun};
use crate::framework::{ResultDependencies, Status};
use crate::snapshot::{NodeId, Snapshot};

/// The result of a preemption dry run on one node.
pub(super) type DryRunResult = Result<PreemptionCandidate, Status>;

/// Preemption dry-run results, reused for pods that differ only in name. Each is valid until its node or any
/// PDB changes.
#[derive(Debug, Default)]
pub(super) struct DryRunCache {
    /// The generation of the snapshot's PDBs that the cached results are based on.
    pdb_stamp: u64,
    by_node: Vec<Option<CachedDryRun>>,
}

#[derive(Debug)]
struct CachedDryRun {
    /// The node's generation at the time of the dry run; `None` if the result depends on other nodes or on
    /// the specific pod.
    stamp: Option<u64>,
    outcome: DryRunResult,
}

impl DryRunCache {
    /// Clears the cache if any PDB has changed.
    pub(super) fn refresh(&mut self, snapshot: &Snapshot) {
        if self.pdb_stamp != snapshot.budgets_stamp() {
            self.pdb_stamp = snapshot.budgets_stamp();
            self.by_node.clear();
        }
        self.by_node.resize_with(snapshot.slot_bound(), || None);
    }

    /// Returns a node's cached result, or runs the dry run on a cache miss.
    pub(super) fn get_or_evaluate(&mut self, run: &mut PreemptionDryRun<'_>, node: NodeId) -> &DryRunResult {
        if self.by_node.len() <= node.index() {
            self.by_node.resize_with(node.index() + 1, || None);
        }
        let stamp = run.stamp(node);
        let entry = &mut self.by_node[node.index()];

        // A result without a stamp is stored only for the current cycle, so two missing stamps are no match.
        let is_valid = stamp.is_some() && entry.as_ref().is_some_and(|entry| entry.stamp == stamp);
        if !is_valid {
            *entry = None;
        }
        let entry = entry.get_or_insert_with(|| {
            let NodeEvaluation { outcome, dependencies } = run.evaluate(node);
            match dependencies {
                ResultDependencies::Node => CachedDryRun { stamp, outcome },
                ResultDependencies::Cluster => CachedDryRun { stamp: None, outcome },
            }
        });
        &entry.outcome
    }

    fn outcome(&self, node: NodeId) -> Option<&DryRunResult> {
        Some(&self.by_node.get(node.index())?.as_ref()?.outcome)
    }

    /// Returns the node's victims as a preemption candidate, if its dry run succeeded.
    pub(super) fn candidate(&self, node: NodeId) -> Option<&PreemptionCandidate> {
        self.outcome(node)?.as_ref().ok()
    }

    /// Returns the node's rejection status, if its dry run failed.
    pub(super) fn status(&self, node: NodeId) -> Option<&Status> {
        self.outcome(node)?.as_ref().err()
    }
}
