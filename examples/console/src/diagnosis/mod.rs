//! Explains why an object is not healthy, and why a Service or route does not answer.
//!
//! Each diagnosis is a pure function of the [`Object`] and of an [`Observed`], which holds the related objects. It
//! reports an object as missing only if the API server said so, never because it could not be read.
//!
//! `dispatch` chooses the diagnosis by kind. Most other modules diagnose one kind, or make one comparison that returns
//! `None` if it has nothing to report.

mod address;
mod api_access;
mod autoscaler;
mod budget;
pub(crate) mod certificate;
mod claim;
mod concern;
mod configuration;
mod container;
mod container_failure;
pub(crate) mod cron_job;
mod daemon_set;
mod deletion;
mod dependency;
mod dispatch;
mod dns;
mod eviction;
mod finding;
mod gateway;
mod governing_service;
mod image;
mod ingress;
mod ingress_controller;
pub(crate) mod ingress_rule;
mod job;
pub(crate) mod kind;
mod listener;
mod log;
mod mounts;
mod node;
pub(crate) mod object;
mod observed;
mod placement;
mod pod;
pub(crate) mod policy;
mod ports;
pub(crate) mod probe;
mod query;
pub(crate) mod references;
pub(crate) mod request;
mod selector;
mod service;
mod shadowing;
mod simulation;
mod static_volume;
mod target_port;
mod template;
mod text;
mod tls;
mod trace;
mod variables;
mod volume;
mod workload;

#[cfg(test)]
mod tests;

pub(crate) use container::Container;
pub(crate) use container_failure::describe_exit;
pub(crate) use dispatch::{diagnose_listed, explain, needs_own_diagnosis, trace};
pub use finding::Severity;
pub(crate) use finding::{Finding, Link};
pub(crate) use log::event_message;
pub(crate) use object::Object;
pub(crate) use observed::{Lookup, Observed};
pub(crate) use query::{Extent, LogQuery, Page, ProbeQuery, Query};
pub(crate) use text::printable;
pub(crate) use trace::{Route, TraceOptions};
