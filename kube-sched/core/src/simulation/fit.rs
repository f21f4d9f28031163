//! Counts how many more pods of a workload fit.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::workloads::MAX_PODS;
use super::{Placement, Simulation, WorkloadTemplate};
use crate::Error;

/// The result of [`Simulation::fit`].
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Fit {
    /// The number of pods that fit.
    pub count: usize,
    /// The number of these on each node.
    pub nodes: BTreeMap<Arc<str>, usize>,
    /// The first pod that did not fit, with what ran out; `None` if all that were tried fit.
    pub unplaced: Option<Placement>,
}

impl Simulation {
    /// Counts how many more pods of a workload fit without preemption, up to `limit` and at most a million. A
    /// DaemonSet gets one for each node that lacks it. Only the [warnings](Self::warnings) change.
    ///
    /// # Errors
    /// [`Error::Rejected`] or [`Error::Quantity`] if the workload's pods are invalid, and [`Error::UnforkablePlugin`].
    pub fn fit(&mut self, workload: &WorkloadTemplate, limit: usize) -> Result<Fit, Error> {
        self.check_forkable()?;
        let mut fork = self.fork();
        fork.register_selector(workload);
        let mut replicas = fork.replicas_of(workload)?;
        replicas.forbid_preemption();

        let pending = self.pending_keys();
        let mut fit = Fit::default();
        while fit.count < limit.min(MAX_PODS)
            && let Some(pod) = replicas.create(&mut fork, &pending)
        {
            let placement = match pod {
                Ok(pod) => fork.run_cycles(&pod),
                Err(rejected) => *rejected,
            };
            if let Some(node) = placement.node {
                fit.count += 1;
                *fit.nodes.entry(node).or_default() += 1;
                continue;
            }

            // Each pod of a DaemonSet has its own node, so one that does not fit says nothing about the next.
            fit.unplaced.get_or_insert(placement);
            if !workload.is_daemon_set() {
                break;
            }
        }

        self.warnings = fork.warnings;
        Ok(fit)
    }
}
