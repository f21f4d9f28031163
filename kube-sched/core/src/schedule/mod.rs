//! The scheduling cycle: a pure function of a snapshot, a pod, a profile and a seeded RNG.
//!
//! [`schedule()`] filters the nodes, and then scores the feasible ones or, if there are none, looks for a preemption.
//! It returns a [`Decision`] with the outcome and the reasons behind it, and reserves nothing. An [`EquivalenceCache`]
//! gives the same decisions faster for a series of equivalent pods.

pub(crate) mod cycle;
mod decision;
#[expect(missing_docs, reason = "internal")]
pub(crate) mod engine;
mod filters;
mod plugin_forker;
mod rejection;
mod result_cache;
mod score;
mod search;

#[cfg(test)]
mod tests;

pub use cycle::{check_node, schedule};
pub use decision::{Decision, FailedAt, Outcome, PluginScores};
pub use rejection::Rejection;
pub use result_cache::EquivalenceCache;

pub(crate) use decision::count_reasons;
pub(crate) use engine::Engine;
pub(crate) use filters::CompiledFilters;
