//! The questions that a plan answers. Each is run once for its answer, and then repeated in trials.

use std::collections::BTreeSet;

use kube_sched::Simulation;
use kube_sched::internal::SimulationExt;
use kube_sched::simulation::{Consolidation, Drain, Fit, WorkloadTemplate};

use super::caveats::Caveats;
use super::error::Error;
use super::report::Report;
use super::trials::Outcome;
use super::version::Version;

pub(super) const ZONE: &str = "topology.kubernetes.io/zone";

/// A question about a simulated cluster.
pub(super) trait Query {
    type Answer: Send + 'static;

    /// Answers the question, and adds the counts that the answer consists of to `outcome`.
    fn run(&self, cluster: &mut Simulation, outcome: &mut Outcome) -> Result<Self::Answer, Error>;

    /// Returns the number of pods that a run has tried to place.
    fn pod_count(answer: &Self::Answer) -> usize;

    /// Runs once more in another order, to find out whether the answer holds there too.
    fn repeat(
        &self,
        _answer: &Self::Answer,
        trial: &mut Simulation,
        outcome: &mut Outcome,
    ) -> Result<(), Error> {
        self.run(trial, outcome)?;
        Ok(())
    }
}

/// Answers a query on a fork of `loaded`, and checks with trials whether the answer is certain.
pub(super) fn answer<Q: Query>(
    query: &Q,
    loaded: &Simulation,
    version: Version,
    mut caveats: Caveats,
) -> Result<Report<Q::Answer>, Error> {
    // Pods that are already Pending get the free room first, as they would in the cluster.
    let mut cluster = loaded.fork();
    let initial_placements = cluster.place_pending();

    let mut outcome = Outcome::default();
    let answer = query.run(&mut cluster, &mut outcome)?;
    outcome.add_cluster(&cluster);
    caveats.warnings.extend(cluster.warnings());

    let pod_count = initial_placements.len() + Q::pod_count(&answer);
    outcome.compare_with_trials(loaded, pod_count, &mut caveats, |trial| run_trial(query, &answer, trial))?;

    Ok(Report { answer, initial_placements, rejected: cluster.rejected().to_vec(), version, caveats })
}

fn run_trial<Q: Query>(query: &Q, answer: &Q::Answer, trial: &mut Simulation) -> Result<Outcome, Error> {
    trial.place_pending();

    let mut outcome = Outcome::default();
    query.repeat(answer, trial, &mut outcome)?;
    outcome.add_cluster(trial);
    Ok(outcome)
}

/// Asks how many more pods of each workload fit, up to `max`.
pub(super) struct FitWorkloads {
    pub(super) workloads: Vec<WorkloadTemplate>,
    pub(super) max: usize,
}

impl Query for FitWorkloads {
    type Answer = Vec<(WorkloadTemplate, Fit)>;

    fn run(&self, cluster: &mut Simulation, outcome: &mut Outcome) -> Result<Self::Answer, Error> {
        let mut fits = Vec::new();
        for workload in &self.workloads {
            let fit = cluster.fit(workload, self.max)?;
            outcome.add_fit(workload, &fit);
            fits.push((workload.clone(), fit));
        }
        Ok(fits)
    }

    fn pod_count(fits: &Self::Answer) -> usize {
        // The first pod that does not fit is tried too.
        fits.iter().map(|(_, fit)| fit.count + 1).sum()
    }
}

/// The nodes to drain together.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeSelection {
    /// The names of single nodes.
    pub names: Vec<String>,
    /// The zones whose nodes are all drained, by the label `topology.kubernetes.io/zone`.
    pub zones: Vec<String>,
}

impl NodeSelection {
    /// Returns the names of the selected nodes, sorted and without duplicates.
    fn resolve(&self, cluster: &Simulation) -> Result<Vec<String>, Error> {
        let mut selected: BTreeSet<String> = self.names.iter().cloned().collect();
        for zone in &self.zones {
            let nodes = cluster.snapshot().nodes().filter_map(|node| node.info());
            let members: Vec<_> = nodes.filter(|node| node.labels.get(ZONE) == Some(zone)).collect();
            if members.is_empty() {
                return Err(Error::UnknownZone(zone.clone()));
            }
            selected.extend(members.iter().map(|node| node.name.to_string()));
        }
        Ok(selected.into_iter().collect())
    }
}

impl Query for NodeSelection {
    type Answer = (Vec<String>, Drain);

    fn run(&self, cluster: &mut Simulation, outcome: &mut Outcome) -> Result<Self::Answer, Error> {
        let nodes = self.resolve(cluster)?;
        let names: Vec<&str> = nodes.iter().map(String::as_str).collect();

        let drain = cluster.drain(&names)?;
        outcome.add_drain(&drain);
        Ok((nodes, drain))
    }

    fn pod_count(answer: &Self::Answer) -> usize {
        let (_nodes, drain) = answer;
        drain.placements.len() + drain.lost.len()
    }
}

/// Asks which nodes could be removed together.
pub(super) struct Consolidate;

impl Query for Consolidate {
    type Answer = Consolidation;

    fn run(&self, cluster: &mut Simulation, _outcome: &mut Outcome) -> Result<Consolidation, Error> {
        Ok(cluster.consolidate())
    }

    fn pod_count(advice: &Consolidation) -> usize {
        advice.removed.iter().map(|(_, drain)| drain.placements.len()).sum()
    }

    /// Removes the advised nodes instead of searching again, since the advice has to hold in any order.
    fn repeat(
        &self,
        advice: &Consolidation,
        trial: &mut Simulation,
        outcome: &mut Outcome,
    ) -> Result<(), Error> {
        for (node, _) in &advice.removed {
            let drain = trial.drain(&[node])?;
            outcome.add_drain(&drain);
            trial.remove_node(node)?;
        }
        Ok(())
    }
}
