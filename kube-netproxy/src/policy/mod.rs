//! NetworkPolicy (`networking.k8s.io/v1`) evaluation and enforcement.
//!
//! [`Policies`] holds pods, namespaces and policies, and [`Policies::decide`], a pure function, evaluates a
//! connection against them. [`Policies::rules_for`] compiles them into the [`PolicyRules`] of one node, which
//! a [`PolicyDataplane`] enforces. [`Enforcer`] watches a cluster and does this continuously, and
//! its [`PodStartGate`] blocks a new pod until its policies are enforced.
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
//! - A pod that no policy selects for a direction is non-isolated in that direction. For an isolated pod,
//!   traffic is allowed if any rule of any policy that selects the pod allows it.
//! - Policies apply after Service translation (DNAT): traffic to a Service counts as traffic to its endpoint.
//! - A pod always reaches itself, and its node always reaches it, so that probes work.
//! - Egress to a pod's own node must be allowed by an `ipBlock`, like any other address.
//! - Where cluster DNS and the ingress proxy run as node processes, egress rules treat them as pods in `kube-system`:
//!   see [`Policies::set_endpoint_slice`].
//! - Ingress rules treat the ingress proxy as such a pod too, even on its own node and for established connections. An
//!   `ipBlock` with an address of any node admits the proxies of all nodes. See [`IngressProxyRules`].
//! - `hostNetwork` pods count as their node: policies do not select them, and no pod selector matches them.
//! - Established connections survive policy changes if conntrack is active, as it is wherever Services are proxied.
//! - A policy that is deleted with its namespace stays enforced until the namespace's last pod is gone.
//! - An invalid selector selects every pod in the policy's namespace; as a peer it matches nothing.
//! - A policy beyond [`EnforcerConfig::namespace_rules`] isolates its pods, but its compiled rules allow nothing.
//! - A pod whose policies the dataplane cannot enforce does not pass the [`PodStartGate`].
//! - A reused pod IP belongs to the pod that was assigned it most recently.

mod budget;
mod builtin;
mod compile;
mod config;
mod enforcer;
mod gate;
pub(crate) mod ingress_proxy;
#[cfg(test)]
mod limit_tests;
mod namespace_rules;
mod pod_info;
mod policies;
mod rule;
mod sync;
#[cfg(test)]
mod tests;
mod verdict;

pub use config::EnforcerConfig;
pub use enforcer::Enforcer;
pub use gate::{NewPod, PodStartGate};
pub use policies::Policies;
pub use verdict::{PolicyDecision, Verdict};

pub use crate::dataplane::PolicyDataplane;
pub use crate::ruleset::{AllowRule, Flow, IngressProxyRules, Peers, PolicyRules, PortRange};
