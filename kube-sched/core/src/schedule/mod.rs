//! The scheduling cycle: a pure function of a snapshot, a pod, a profile and a seeded RNG.

mod cycle;
mod decision;
mod engine;
mod filters;
mod result_cache;
mod score;
mod search;

#[cfg(test)]
mod tests;

pub use cycle::{check_node, schedule};
pub use decision::{Decision, FailedAt, Outcome, PluginScores};
pub use result_cache::EquivalenceCache;
pub use search::feasible_nodes_to_find;

#[doc(hidden)]
pub use cycle::{find_feasible_nodes, run_post_filter, score_and_select};
pub(crate) use decision::count_reasons;
#[doc(hidden)]
pub use engine::{Engine, PermitTimeouts, ProfileWithCache, ReserveEvent};
pub(crate) use filters::CompiledFilters;
