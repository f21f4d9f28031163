//! The answer to a question, together with its assumptions.

use kube_sched::simulation::Placement;

use super::caveats::Caveats;
use super::version::Version;

/// The answer to one question of a [`Planner`](super::Planner).
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Report<T> {
    /// The answer. It is certain only if `caveats` has no warnings.
    pub answer: T,
    /// The results for the pods that had no node. They are placed before the question is asked.
    pub initial_placements: Vec<Placement>,
    /// The pods of added manifests that admission has rejected.
    pub rejected: Vec<Placement>,
    /// The Kubernetes version that was simulated.
    pub version: Version,
    /// The assumptions and warnings.
    pub caveats: Caveats,
}
