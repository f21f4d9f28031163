//! The queries of `cluster plan`, as runs of a simulation.

use kube_cluster_compose::Failure;
use kube_sched::Simulation;
use kube_sched::simulation::WorkloadTemplate;

use super::caveats::Caveats;
use super::report::Report;
use super::trials::Outcome;

#[derive(Debug)]
pub(super) enum Query {
    Fit { workloads: Vec<WorkloadTemplate>, max: usize },
    Drain { nodes: Vec<String> },
    Consolidate,
}

/// The result of one run.
struct Answer {
    report: Report,
    outcome: Outcome,
    /// The number of pods that were placed.
    pods: usize,
    /// The nodes that a consolidation has removed.
    removed: Vec<String>,
}

impl Query {
    /// Answers for a cluster whose pending pods are placed first, and checks whether the answer is certain.
    pub(super) fn answer(&self, loaded: &Simulation, caveats: &mut Caveats) -> Result<Report, Failure> {
        let mut cluster = loaded.fork();
        let before = cluster.place_pending();
        let Answer { report, outcome, pods, removed } = self.run(&mut cluster)?;
        caveats.warnings.extend(cluster.warnings());

        outcome.check(loaded, before.len() + pods, caveats, |trial| {
            trial.place_pending();
            match self {
                Self::Consolidate => remove_nodes(trial, &removed),
                _ => Ok(self.run(trial)?.outcome),
            }
        })?;
        Ok(report.with_initial(&before, cluster.rejected()))
    }

    fn run(&self, cluster: &mut Simulation) -> Result<Answer, Failure> {
        let mut outcome = Outcome::default();
        let mut removed = Vec::new();

        let (report, pods) = match self {
            Self::Fit { workloads, max } => {
                let fits = workloads.iter().map(|workload| Ok((workload, cluster.fit(workload, *max)?)));
                let fits = fits.collect::<Result<Vec<_>, Failure>>()?;
                fits.iter().for_each(|(workload, fit)| outcome.add_fit(workload, fit));
                (Report::fit(&fits, *max), fits.iter().map(|(_, fit)| fit.count + 1).sum())
            }
            Self::Drain { nodes } => {
                let nodes: Vec<_> = nodes.iter().map(String::as_str).collect();
                let drain = cluster.drain(&nodes)?;
                outcome.add_drain(&drain);
                (Report::drain(&nodes, &drain), drain.placements.len() + drain.lost.len())
            }
            Self::Consolidate => {
                let result = cluster.consolidate();
                removed.extend(result.removed.iter().map(|(node, _)| node.to_string()));
                (
                    Report::consolidation(&result),
                    result.removed.iter().map(|(_, it)| it.placements.len()).sum(),
                )
            }
        };

        outcome.add_cluster(cluster);
        Ok(Answer { report, outcome, pods, removed })
    }
}

/// Follows the advice of a consolidation.
fn remove_nodes(cluster: &mut Simulation, nodes: &[String]) -> Result<Outcome, Failure> {
    let mut outcome = Outcome::default();
    for node in nodes {
        outcome.add_drain(&cluster.drain(&[node])?);
        cluster.remove_node(node)?;
    }
    outcome.add_cluster(cluster);
    Ok(outcome)
}
