//! The Gateway API: Gateways and the routes that attach to them.
//!
//! `plan` is a pure function from the cluster's objects to routing tables and status updates. `table` finds
//! the rule that matches a request, and `serve` executes that rule.
//!
//! | modules | purpose |
//! |---|---|
//! | `input`, `plan`, `desired_state` | the plan's input, its steps and its result |
//! | `class`, `managed`, `listener`, `listener_set` | validating GatewayClasses, Gateways and their listeners |
//! | `ports`, `service`, `listener_path`, `readiness` | a Gateway's dedicated address, and when it is `Programmed` |
//! | `route`, `grpc`, `size`, `compiled`, `attach` | compiling routes within a memory limit, and attaching them to listeners |
//! | `rule`, `pattern` | a rule's matches |
//! | `action`, `filter`, `cors`, `backend_resolver`, `backend_tls` | a rule's filters and backends |
//! | `status`, `error` | status conditions, and the reasons for dropping a rule |
//! | `table`, `stream_table`, `serve` | finding and executing the rule for a request or connection |

mod action;
mod attach;
mod backend_resolver;
mod backend_tls;
mod class;
mod compiled;
mod cors;
mod desired_state;
mod error;
mod filter;
mod grpc;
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
