//! Probes and lifecycle handlers of containers.

mod action;
mod counter;
mod grpc;
mod http_get;
mod task;
#[cfg(test)]
mod tests;
mod tls;
mod url;

pub(crate) use action::ProbeTarget;
pub(crate) use counter::ProbeThresholdCounter;
pub(crate) use task::{ProbeResult, ProbeTasks, Prober};
