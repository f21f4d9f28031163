//! The questions of a plan, as runs of a simulation.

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

pub(super) trait Query {
    type Answer: Send + 'static;

    fn run(&self, cluster: &mut Simulation, outcome: &mut Outcome) -> Result<Self::Answer, Error>;

    /// Returns the number of pods that a run has tried to place.
    fn pods(answer: &Self::Answer) -> usize;

    /// Runs once more in another order, to find out whether the answer holds there too.
    fn repeat(&self, _: &Self::Answer, trial: &mut Simulation, outcome: &mut Outcome) -> Result<(), Error> {
        self.run(trial, outcome).map(drop)
    }
}

/// Answers for a cluster whose pending pods are placed first, and checks whether the answer is certain.
pub(super) fn answer<Q: Query>(
    query: &Q,
    loaded: &Simulation,
    version: Version,
    mut caveats: Caveats,
) -> Result<Report<Q::Answer>, Error> {
    let mut cluster = loaded.fork();
    let mut outcome = Outcome::default();
    let initial_placements = cluster.place_pending();
    let answer = query.run(&mut cluster, &mut outcome)?;
    outcome.add_cluster(&cluster);
    caveats.warnings.extend(cluster.warnings());

    outcome.check(loaded, initial_placements.len() + Q::pods(&answer), &mut caveats, |trial| {
        let mut outcome = Outcome::default();
        trial.place_pending();
        query.repeat(&answer, trial, &mut outcome)?;
        outcome.add_cluster(trial);
        Ok(outcome)
    })?;
    Ok(Report { answer, initial_placements, rejected: cluster.rejected().to_vec(), version, caveats })
}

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

    fn pods(fits: &Self::Answer) -> usize {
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
    fn resolve(&self, cluster: &Simulation) -> Result<Vec<String>, Error> {
        let mut selected = BTreeSet::from_iter(self.names.iter().cloned());
        for zone in &self.zones {
            let nodes = cluster.snapshot().nodes().filter_map(|node| node.info());
            let members: Vec<_> = nodes.filter(|node| node.labels.get(ZONE) == Some(zone)).collect();
            if members.is_empty() {
                return Err(Error::UnknownZone(zone.clone()));
            }
            selected.extend(members.iter().map(|node| node.name.to_string()));
        }
        Ok(Vec::from_iter(selected))
    }
}

impl Query for NodeSelection {
    type Answer = (Vec<String>, Drain);

    fn run(&self, cluster: &mut Simulation, outcome: &mut Outcome) -> Result<Self::Answer, Error> {
        let nodes = self.resolve(cluster)?;
        let drain = cluster.drain(&Vec::from_iter(nodes.iter().map(String::as_str)))?;
        outcome.add_drain(&drain);
        Ok((nodes, drain))
    }

    fn pods((_, drain): &Self::Answer) -> usize {
        drain.placements.len() + drain.lost.len()
    }
}

pub(super) struct Consolidate;

impl Query for Consolidate {
    type Answer = Consolidation;

    fn run(&self, cluster: &mut Simulation, _: &mut Outcome) -> Result<Consolidation, Error> {
        Ok(cluster.consolidate())
    }

    fn pods(advice: &Consolidation) -> usize {
        advice.removed.iter().map(|(_, drain)| drain.placements.len()).sum()
    }

    /// Follows the advice, instead of looking for another.
    fn repeat(
        &self,
        advice: &Consolidation,
        trial: &mut Simulation,
        outcome: &mut Outcome,
    ) -> Result<(), Error> {
        for (node, _) in &advice.removed {
            outcome.add_drain(&trial.drain(&[node])?);
            trial.remove_node(node)?;
        }
        Ok(())
    }
}
