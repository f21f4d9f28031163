//! Audit logging: an event for every request that the audit policy matches.
//!
//! A [`Policy`] is an `audit.k8s.io/v1` file. The events it selects go to an [`AuditSink`]: a log file ([`log`]), an
//! HTTP server ([`webhook`]), several sinks (a `Vec`), or one of your own.
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use std::sync::Arc;
//!
//! use kube_api::audit::{MemorySink, Policy};
//! use kube_api::{ApiServer, User};
//!
//! let policy = Policy::from_yaml("{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata}]}")?;
//! let events = Arc::new(MemorySink::default());
//! let store = Arc::new(kube_store::MemoryStore::new());
//! let server = ApiServer::builder(store).audit(policy, events.clone()).build().await?;
//! let ann = kube::Client::new(server.as_user(User::new("ann", ["people"])), "default");
//! ann.apiserver_version().await?;
//! assert_eq!(events.take()[0].user.name, "ann");
//! # Ok(())
//! # }
//! ```
//!
//! # Rules
//! - An event is emitted when a request is received, when the response to a long-running request starts, and when a
//!   response is complete, even if the client has disconnected. A session over an upgraded connection is logged as
//!   complete once it has started.
//! - Requests that fail authentication are logged too, with the authentication methods that they attempted.
//! - Dropped events are counted (`apiserver_audit_error_total`) and reported in the server's own log, without
//!   their content.
//! - Events contain no secrets, whatever the policy says: those about Secrets, tokens and token reviews have the level
//!   `Metadata` at most, and an access token in a URL is omitted. Upstream logs them if the policy says so.
//! - Buffers are bounded in bytes ([`AuditDeliveryConfig`]), and so is the part of a response that an event holds.
//!
//! # Limits
//! - In a webhook's kubeconfig, a proxy, a TLS server name and an exec credential plugin are ignored.

mod backend;
mod delivery;
mod dropped;
mod event;
mod latency;
pub(crate) mod log;
mod memory;
mod metrics;
mod policy;
mod queue;
mod rule;
mod sink;
mod stage_set;
mod trail;
mod webhook;

#[cfg(test)]
mod tests;

pub use delivery::{AuditDeliveryConfig, DeliveryMode, Throttle, Truncation};
pub use event::{Event, Level, ObjectReference, ResponseStatus, Stage};
pub use log::{LogConfig, LogFormat, log};
pub use memory::MemorySink;
pub use policy::{Policy, PolicyError};
pub use sink::{AuditError, AuditSink};
pub use webhook::{WebhookConfig, webhook};

pub(crate) use latency::{LatencyTracker, Layer};
pub(crate) use trail::{AuditContext, Auditor, SubmittedIdentity};
