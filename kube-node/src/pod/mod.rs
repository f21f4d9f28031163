//! The pod worker's decision logic as pure functions, without I/O, clock or API client.
//!
//! [`plan`](plan::plan) computes the next actions for a pod, and [`status`](status::compute) computes the
//! status to report to the API server.

pub(crate) mod apparmor;
pub(crate) mod backoff;
pub(crate) mod byte_budget;
pub(crate) mod conditions;
pub(crate) mod config;
pub(crate) mod downward_api;
pub(crate) mod expand;
pub(crate) mod hosts;
pub(crate) mod isolation;
pub(crate) mod mirror;
pub(crate) mod names;
pub(crate) mod node_affinity;
pub(crate) mod observed;
pub(crate) mod packed;
pub(crate) mod phase;
pub(crate) mod plan;
pub(crate) mod ports;
pub(crate) mod pressure;
pub(crate) mod quantity;
pub(crate) mod read;
pub(crate) mod resize;
pub(crate) mod resources;
pub(crate) mod restart_all;
pub(crate) mod security;
pub(crate) mod spec;
pub(crate) mod start_failure;
pub(crate) mod status;
pub(crate) mod stop;
pub(crate) mod stop_record;
pub(crate) mod stored;
pub(crate) mod sysctl;
pub(crate) mod termination;
#[cfg(test)]
mod tests;
pub(crate) mod uid;
pub(crate) mod worker_state;
