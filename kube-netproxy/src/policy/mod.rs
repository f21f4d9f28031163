//! Network policies (`networking.k8s.io/v1`): who may talk to whom, and why.
//!
//! [`Policies`] knows pods, namespaces and policies and answers [`Policies::decide`], a pure function. [`Policies::rules_for`] compiles the same
//! knowledge for the pods of one node into [`PolicyRules`], which a [`Dataplane`](crate::Dataplane) enforces. [`Enforcer`] does all that for as
//! long as a cluster changes, and its [`Gate`] holds a new pod's network back until its policies are in force.
//!
//! ```
//! use kube_netproxy::policy::{Flow, Policies};
//!
//! let mut policies = Policies::default();
//! for (name, ip) in [("web", "10.0.0.1"), ("db", "10.0.0.2")] {
//!     policies.set_pod(&serde_json::from_str(&format!(
//!         r#"{{"metadata": {{"name": "{name}", "namespace": "shop", "labels": {{"app": "{name}"}}}},
//!             "status": {{"podIPs": [{{"ip": "{ip}"}}]}}}}"#
//!     ))?);
//! }
//! policies.set_policy(&serde_json::from_str(
//!     r#"{"metadata": {"name": "quiet", "namespace": "shop"}, "spec": {"podSelector": {"matchLabels": {"app": "db"}},
//!         "policyTypes": ["Ingress"]}}"#,
//! )?);
//! let flow = Flow::tcp("10.0.0.1".parse().unwrap(), "10.0.0.2".parse().unwrap(), 5432);
//! let verdict = policies.decide(&flow);
//! assert!(!verdict.is_allowed());
//! assert!(verdict.to_string().ends_with("shop/db may not receive it: no rule of shop/quiet allows it"));
//! # Ok::<(), serde_json::Error>(())
//! ```
//!
//! # Rules
//! - A pod that no policy selects for a direction is open in that direction. One that is selected may do what some rule of some policy allows.
//! - Addresses and ports are those behind a Service: what is sent to a Service counts as sent to its endpoint.
//! - A pod always reaches itself, and its node always reaches it, so that probes work.
//! - With [`Policies::restrict_egress_to_node`], which an [`Enforcer`] sets where its dataplane can, a pod's own node is an address like
//!   any other, to be allowed by an `ipBlock`. Otherwise every pod reaches its node.
//! - Cluster DNS and the ingress proxy, where they are processes of the nodes, are pods in `kube-system` to egress rules: see
//!   [`Policies::set_endpoint_slice`].
//! - Pods in the host's network are their node: policies do not select them, and no selector of pods matches them.
//! - Connections that exist live on when policies change, if the kernel tracks connections; where Services are served it does.
//! - A policy that is deleted with its namespace stays until the last pod there is gone.
//! - A selector that makes no sense selects every pod of the policy's namespace, and as a peer nobody.
//! - An address that a node reuses belongs to the pod that got it last.

mod builtin;
mod compile;
mod driver;
mod flow;
mod gate;
mod member;
mod rule;
mod rules;
#[cfg(test)]
mod tests;
mod world;

pub use driver::{Enforcer, EnforcerConfig};
pub use flow::{Decision, Flow, Verdict};
pub use gate::{Gate, NewPod};
pub use rules::{Allowance, Peers, PolicyRules, PortRange};
pub use world::Policies;
