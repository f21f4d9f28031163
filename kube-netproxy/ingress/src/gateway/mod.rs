//! The Gateway API: Gateways and the routes that attach to them.
//!
//! `plan` is a pure function from the cluster's objects to what is served and what is said about it. `table` finds the rule that takes a
//! request, `serve` does what the rule says.

mod action;
mod attach;
mod compiled;
mod copy;
mod definitions;
mod filter;
mod front;
mod grants;
mod listener;
mod objects;
mod pattern;
mod plan;
mod ports;
mod route;
mod rule;
mod serve;
mod served;
mod status;
mod table;
#[cfg(test)]
mod tests;

pub(crate) use copy::{Copier, Tee};
pub use definitions::{definitions, gateway_class};
pub(crate) use filter::Edits;
pub(crate) use front::{Front, MANAGER};
pub(crate) use objects::{ClassSpec, GatewaySpec, GrantSpec, GrpcRouteSpec, HttpRouteSpec, Object};
pub(crate) use pattern::Patterns;
pub(crate) use plan::{Plan, Scene, plan};
pub(crate) use ports::Ports;
pub(crate) use route::Route;
pub(crate) use rule::{Asked, Rule, decode as form_decoded};
pub(crate) use status::Write;
pub(crate) use table::{Door, Tables, names, written};
