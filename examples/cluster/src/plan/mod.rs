//! Answers capacity questions by simulation, as `cluster plan` does. Requires the `plan` feature.
//!
//! The simulation runs the scheduler, the workload controllers and the admission of an API server, on a copy of a
//! cluster's objects. It changes nothing in the cluster. For the scheduler alone, use [`kube_sched::Simulation`].
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), kube_cluster::plan::Error> {
//! use kube_cluster::plan::{Planner, Source};
//!
//! let node = "{apiVersion: v1, kind: Node, metadata: {name: a}, status: {capacity: {cpu: 4, pods: 110}}}";
//! let pod = "{apiVersion: v1, kind: Pod, metadata: {name: web},
//!     spec: {containers: [{name: web, image: web, resources: {requests: {cpu: 1500m}}}]}}";
//!
//! let planner = Planner::from_dumps([Source::text("nodes", node)]);
//! let report = planner.fit(Source::text("web", pod), 100).await?;
//! let (_workload, fit) = &report.answer[0];
//! assert_eq!(fit.count, 2);
//! # Ok(())
//! # }
//! ```
//!
//! | Item | Purpose |
//! |---|---|
//! | [`Planner`] | Asks what fits, what a drain does, and which nodes could go |
//! | [`Source`] | A dump or manifests, in a file or as text |
//! | [`Report`], [`Caveats`] | The answer, with what it assumes and what the simulation does not model |

mod admission;
mod caveats;
mod controllers;
mod error;
mod factory;
mod object;
mod owner;
mod owner_key;
mod planner;
mod query;
mod quotas;
mod refusal;
mod report;
mod source;
mod trials;
mod version;

#[cfg(test)]
mod tests;

pub use caveats::Caveats;
pub use error::Error;
pub use planner::Planner;
pub use query::NodeSelection;
pub use report::Report;
pub use source::Source;
pub use version::{Version, VersionSource};
