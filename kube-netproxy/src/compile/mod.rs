//! Compiles Services and EndpointSlices into rules. The code is pure: it needs no clock, API client or root
//! privileges.

mod compiler;
mod endpoints;
mod health;
mod node_balancer;
mod service;

pub(crate) use compiler::key;
pub use compiler::{Compiler, compile};
pub(crate) use health::{HealthCheck, NoLocalEndpointsCounts, PortCountsByIpFamily};
pub(crate) use node_balancer::NodeBalancer;
pub(crate) use service::SOURCE_RANGES_ANNOTATION;

#[cfg(test)]
mod limit_tests;
#[cfg(test)]
mod reachability_tests;
#[cfg(test)]
mod tests;
