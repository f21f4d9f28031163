//! The errors of a plan.

use kube_cluster_compose::Failure;

use super::query::ZONE;

/// The reason why a question has no answer.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A [`Source`](super::Source) cannot be read, or holds an invalid object.
    #[error("{name}: {source}")]
    Source {
        /// The path or the name of the source.
        name: String,
        /// The cause.
        source: Failure,
    },
    /// The manifests to fit have no pod and no workload.
    #[error("{name}: no pod or workload found")]
    NoWorkload {
        /// The path or the name of the source.
        name: String,
    },
    /// The cluster has no nodes.
    #[error("the cluster has no nodes")]
    NoNodes,
    /// No node is in this zone.
    #[error("no node has the label {ZONE}={0}")]
    UnknownZone(String),
    /// The live cluster did not answer within ten minutes.
    #[error("timed out listing the objects of the cluster")]
    Timeout,
    /// The objects cannot be listed or loaded, or the question names an unknown node.
    #[error(transparent)]
    Simulation(#[from] kube_sched::Error),
    /// The simulation's thread or API server failed.
    #[error("cannot run the simulation: {0}")]
    Broken(#[source] Failure),
}
