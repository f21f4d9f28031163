//! Who did what: an event for every request that a policy names.
//!
//! A [`Policy`] is a file of `audit.k8s.io/v1`. What it wants goes to an [`AuditSink`]: a log file ([`log`]), an HTTP server
//! ([`webhook`]), several of them (a `Vec`), or one of your own.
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
//! - An event is made when a request has been received, when the answer to a long one begins, and when an answer is complete; also when the
//!   client has gone meanwhile. A session over an upgraded connection is complete for the log when it has begun.
//! - Nobody is let in unseen: who is refused because nobody knows them is in the log with what they have tried.
//! - What is lost is counted (`apiserver_audit_error_total`) and said in the server's own log, without the event.
//! - No secret is in an event, whatever the policy says: those about Secrets, tokens and their reviews have the level `Metadata` at most, and
//!   an access token in an address is left out. A stock server writes them if it is told to.
//! - Whatever waits is bounded in bytes ([`Delivery`]), and so is what an event has of an answer.
//!
//! # Limits
//! - Of a webhook's kubeconfig, a proxy, another name of the server for TLS and a program for credentials are not looked at.

mod delivery;
mod event;
mod log;
mod losses;
mod memory;
mod metrics;
mod outlet;
mod policy;
mod queue;
mod rule;
mod sink;
mod trail;
mod webhook;

#[cfg(test)]
mod tests;

pub use delivery::{Delivery, DeliveryMode, Throttle, Truncation, UnknownDelivery};
pub use event::{Event, Level, ObjectReference, ResponseStatus, Stage};
pub use log::{LogConfig, LogFormat, UnknownFormat, log};
pub use memory::MemorySink;
pub use policy::{Policy, PolicyError};
pub use sink::{AuditError, AuditSink};
pub use webhook::{WebhookConfig, webhook};

pub(crate) use trail::{Auditing, Trail};
