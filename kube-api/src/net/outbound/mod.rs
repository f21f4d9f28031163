//! Calls that the server makes itself: to webhooks, and to those who know users. Aggregated servers are found and trusted in the same way.
//!
//! Each has a deadline, its answer is bounded, redirects are followed only to https URLs, and what a stranger answers is never written into the log. Where
//! a call may go is decided by the address that is dialled, not by a name that could mean something else a moment later ([`address`]).

mod address;
mod calls;
mod client;
pub(crate) mod egress;
mod kubeconfig;
mod named;
mod service;
mod target;
mod tls;

pub(crate) use address::refusal;
pub(crate) use calls::Calls;
pub(crate) use client::Client;
pub(crate) use service::locate;
pub(crate) use target::Target;
pub(crate) use tls::{bundle_verifier, client_config, config_with};
