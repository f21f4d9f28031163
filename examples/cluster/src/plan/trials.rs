//! Repeats a simulation in other orders, to find out whether a cluster could come to another result.

use std::collections::BTreeMap;

use kube_sched::simulation::{Drain, Fit, WorkloadTemplate};
use kube_sched::{PodInfo, Simulation};

use super::caveats::Caveats;
use super::error::Error;
use super::owner::OwnerKey;

const MAX_TRIALS: usize = 64;
/// The most pairs of a pod and a node that all trials together may cost.
const MAX_WORK: usize = 500_000;
/// The cost of a pod apart from its nodes, as a number of nodes.
const POD_WORK: usize = 50;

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
            // The details of a rejection have the usage at that moment.
            let cause = reason.split_once(": ").map_or(reason.as_str(), |(cause, _)| cause);
            self.add(format!("the pods lost because {cause}"), 1);
        }
        for budget in &drain.blocking_budgets {
            self.add(format!("the drains that {budget} blocks"), 1);
        }
    }

    /// Adds the pods of the final state.
    pub(super) fn add_cluster(&mut self, cluster: &Simulation) {
        let owner = |pod: &PodInfo| {
            OwnerKey::of_pod(pod).map_or_else(|| pod.key.to_string(), |owner| owner.to_string())
        };

        for pod in cluster.pending() {
            self.add(format!("the Pending pods of {}", owner(pod)), 1);
        }
        // A total would not show which of two workloads gets the last room in a quota.
        for pod in cluster.snapshot().nodes().flat_map(|node| node.pods()) {
            self.add(format!("the placed pods of {}", owner(pod)), 1);
        }
    }

    /// Compares with the outcomes of `run` in random orders, of which each places about `pods` pods.
    pub(super) fn check(
        &self,
        loaded: &Simulation,
        pods: usize,
        caveats: &mut Caveats,
        run: impl Fn(&mut Simulation) -> Result<Self, Error>,
    ) -> Result<(), Error> {
        let work = pods.saturating_mul(loaded.snapshot().node_count() + POD_WORK);
        let Some(trials) = MAX_WORK.checked_div(work).map(|trials| trials.min(MAX_TRIALS)) else {
            return Ok(());
        };

        for seed in 1..=trials {
            let other = run(&mut loaded.fork().with_random_order(seed as u64))?;
            if let Some(difference) = self.difference(&other) {
                let cause = "the result depends on ties between nodes or volumes, or on the order of evictions and pods";
                caveats.warnings.push(format!("{cause}: {difference}"));
                return Ok(());
            }
        }

        caveats.assumptions.push(match trials {
            0 => "ties and the order of pods do not change the result; it is too large to try others"
                .to_owned(),
            _ => format!("a cluster may choose other nodes; {trials} random orders gave the same counts"),
        });
        Ok(())
    }

    fn add(&mut self, description: String, count: usize) {
        *self.counts.entry(description).or_default() += count;
    }

    fn difference(&self, other: &Self) -> Option<String> {
        self.counts.keys().chain(other.counts.keys()).find_map(|description| {
            let [here, there] =
                [self, other].map(|it| it.counts.get(description).copied().unwrap_or_default());
            (here != there).then(|| format!("{description} can be {there} instead of {here}"))
        })
    }
}
