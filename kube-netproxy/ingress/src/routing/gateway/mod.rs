//! The Gateway API: Gateways and the routes that attach to them.
//!
//! `plan` is a pure function from the cluster's objects to routing tables and status updates. `table` finds
//! the rule that matches a request, and `serve` executes that rule.

mod action;
mod attach;
mod backend_tls;
mod class;
mod compiled;
mod cors;
mod desired_state;
mod filter;
mod input;
mod listener;
mod listener_path;
mod listener_set;
mod managed;
mod pattern;
mod plan;
mod ports;
mod readiness;
mod route;
mod rule;
mod serve;
mod service;
mod size;
mod status;
mod stream_table;
mod table;
#[cfg(test)]
mod tests;

pub(crate) use action::next_sample;
pub(crate) use backend_tls::ca_config_maps;
pub(crate) use desired_state::GatewayDesiredState;
pub(crate) use input::{GatewayReconcileInput, Replicas};
pub(crate) use listener_path::ListenerPath;
pub(crate) use pattern::RegexCache;
pub(crate) use plan::build_plan;
pub(crate) use readiness::PendingListener;
pub(crate) use route::{GatewayRoute, RouteSpec};
pub(crate) use rule::{RequestAttributes, RouteRule};
pub(crate) use serve::GatewayForwarder;
pub(crate) use service::{FIELD_MANAGER, GatewayService};
pub(crate) use status::StatusUpdate;
pub(crate) use stream_table::{StreamRoute, StreamRule};
pub(crate) use table::GatewayRoutingTables;
