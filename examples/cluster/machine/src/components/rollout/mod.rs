//! Takes a changed setting or binary to one machine after the other, and stops at the first that fails.
//!
//! Every machine polls the [stored rollout](crate::state::rollout). When its turn comes, it saves a trial, restarts
//! with the change, and reports its health on its Node. Any control plane node advances the rollout with a
//! compare-and-swap, so a rollout needs neither a leader nor the command that began it.
//!
//! | module | purpose |
//! |---|---|
//! | `plan`, `verdict` | decisions about the cluster and about this machine, without I/O |
//! | `api` | reads and writes the records |
//! | `agent` | the loop on every machine |
//! | `coordinator` | the control plane's part of that loop |
//! | `watch` | spares a control plane node the polls that would find nothing new |
//! | `revert` | ends a trial with which the machine does not start |

mod agent;
pub(crate) mod api;
mod coordinator;
pub(crate) mod plan;
pub(crate) mod revert;
#[cfg(test)]
mod tests;
mod verdict;
mod watch;

pub(crate) use agent::RolloutAgent;
pub(crate) use coordinator::propose_at_start;
