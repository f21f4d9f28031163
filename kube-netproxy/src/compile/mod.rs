//! Compiles Services and EndpointSlices into rules. The code is pure: it needs no clock, API client or root
//! privileges.

mod compiler;
mod endpoints;
mod health;
mod node_balancer;
mod service;

pub(crate) use compiler::key;
pub use compiler::{Compiler, compile};
pub use health::HealthCheck;
pub(crate) use health::{NoLocalEndpointsCounts, PortCountsByIpFamily};
pub(crate) use node_balancer::NodeBalancer;
pub use service::compile_service;

#[cfg(test)]
mod reachability;
#[cfg(test)]
mod tests;
