//! Networking: the HTTPS listener, connections to kubelets, and outbound calls to webhooks.

pub mod egress;
pub(crate) mod log_throttle;
pub mod node;
pub(crate) mod outbound;
mod read_ahead;
pub mod serve;
pub(crate) mod tenant_memory;
pub(crate) mod turnstile;
