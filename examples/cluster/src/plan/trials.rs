//! Repeats a simulation in random orders, to find out whether a cluster could come to another result.
//!
//! A cluster breaks ties between nodes at random, and evicts pods in any order. The nodes in an answer are therefore
//! only one possible choice, but its counts should be the same in every trial.

use std::collections::BTreeMap;

use kube_sched::simulation::{Drain, Fit, WorkloadTemplate};
use kube_sched::{PodInfo, Simulation};

use super::caveats::Caveats;
use super::error::Error;
use super::owner_key::OwnerKey;

const MAX_TRIALS: usize = 64;
/// The budget for all trials together. Trying one pod on one node is one unit of work.
const MAX_WORK: usize = 500_000;
/// The work that each pod takes, whatever the number of nodes.
const WORK_PER_POD: usize = 50;

/// The counts that make up a result, by their description. The choice of nodes is not among them.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    counts: BTreeMap<String, usize>,
}

impl Outcome {
    pub(super) fn add_fit(&mut self, workload: &WorkloadTemplate, fit: &Fit) {
        self.add(format!("the room for {workload}"), fit.count);
    }

    pub(super) fn add_drain(&mut self, drain: &Drain) {
        self.add("the pods that are not replaced".to_owned(), drain.lost.len());
        for reason in drain.lost_reasons.values() {
            // The details of a rejection have a quota's usage at that moment, which varies with the order.
            let cause = reason.split_once(": ").map_or(reason.as_str(), |(cause, _)| cause);
            self.add(format!("the pods lost because {cause}"), 1);
        }
        for budget in &drain.blocking_budgets {
            self.add(format!("the drains that {budget} blocks"), 1);
        }
    }

    /// Adds the pods of the final state.
    pub(super) fn add_cluster(&mut self, cluster: &Simulation) {
        // Pods are counted by owner, since a total would not show which workload gets the last room in a quota.
        for pod in cluster.pending() {
            self.add(format!("the Pending pods of {}", owner_name(pod)), 1);
        }
        for pod in cluster.snapshot().nodes().flat_map(|node| node.pods()) {
            self.add(format!("the placed pods of {}", owner_name(pod)), 1);
        }
    }

    /// Runs trials on forks of `loaded`, and records in `caveats` whether they all have this outcome.
    ///
    /// Each trial places about `pod_count` pods, which limits how many there are.
    pub(super) fn compare_with_trials(
        &self,
        loaded: &Simulation,
        pod_count: usize,
        caveats: &mut Caveats,
        run_trial: impl Fn(&mut Simulation) -> Result<Self, Error>,
    ) -> Result<(), Error> {
        // Without pods to place, there is no order to vary.
        if pod_count == 0 {
            return Ok(());
        }

        let work_per_trial = pod_count.saturating_mul(loaded.snapshot().node_count() + WORK_PER_POD);
        let trials = (MAX_WORK / work_per_trial).min(MAX_TRIALS);
        if trials == 0 {
            let assumption =
                "ties and the order of pods do not change the result; it is too large to try others";
            caveats.assumptions.push(assumption.to_owned());
            return Ok(());
        }

        for seed in 1..=trials {
            let mut trial = loaded.fork().with_random_order(seed as u64);
            let outcome = run_trial(&mut trial)?;
            if let Some(difference) = self.first_difference(&outcome) {
                let cause = "the result depends on ties between nodes or volumes, or on the order of evictions and pods";
                caveats.warnings.push(format!("{cause}: {difference}"));
                return Ok(());
            }
        }

        caveats
            .assumptions
            .push(format!("a cluster may choose other nodes; {trials} random orders gave the same counts"));
        Ok(())
    }

    fn add(&mut self, description: String, count: usize) {
        *self.counts.entry(description).or_default() += count;
    }

    fn count(&self, description: &str) -> usize {
        self.counts.get(description).copied().unwrap_or_default()
    }

    fn first_difference(&self, trial: &Self) -> Option<String> {
        for description in self.counts.keys().chain(trial.counts.keys()) {
            let expected = self.count(description);
            let actual = trial.count(description);
            if actual != expected {
                return Some(format!("{description} can be {actual} instead of {expected}"));
            }
        }
        None
    }
}

/// Returns the name of a pod's controller, or of the pod itself if it has none.
fn owner_name(pod: &PodInfo) -> String {
    match OwnerKey::of_pod(pod) {
        Some(owner) => owner.to_string(),
        None => pod.key.to_string(),
    }
}
