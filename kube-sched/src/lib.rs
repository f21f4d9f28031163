//! Public crate: the Kubernetes scheduler as a pure function, with a thin driver around it.
//!
//! A [`Simulation`] is a cluster as a value. It places pods with their volumes, devices and preemption, adds and
//! drains nodes, and forks in O(1). It uses no I/O, clock or client, so it can be embedded in autoscalers, simulators
//! and tests. [`Scheduler`] is the drop-in kube-scheduler: it feeds the same cycle from watches and binds pods through
//! a [`kube::Client`].
//!
//! [`schedule`](schedule()) is the first half of that cycle. It returns a [`Decision`] for one pod and a [`Snapshot`],
//! with the reasons and scores behind it, and reserves nothing.
//!
//! [`Settings`] parses a `KubeSchedulerConfiguration`. Leader election, serving HTTP and reading files are left to the
//! caller. The crate never talks to kubelets or to the store.
//!
//! # Start here
//! - [`Simulation`] answers what-if questions, with [`PodInfo`] and [`NodeInfo`] as its pods and nodes.
//! - [`Scheduler`] schedules a live cluster, with a [`Config`].
//! - [`framework::Plugin`] extends both.
//!
//! # Why is this pod pending?
//! A complete program, after `cargo add kube-sched` and `cargo add k8s-openapi --features v1_37`:
//! ```
//! use kube_sched::Simulation;
//!
//! const CLUSTER: &str = "
//! {apiVersion: v1, kind: Node, metadata: {name: small}, status: {capacity: {cpu: 1, memory: 4Gi, pods: 110}}}
//! ---
//! {apiVersion: v1, kind: Node, metadata: {name: large}, status: {capacity: {cpu: 4, memory: 4Gi, pods: 110}}}
//! ---
//! {apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: 2,
//!   template: {spec: {containers: [{name: web, resources: {requests: {cpu: 3}}}]}}}}";
//!
//! fn main() -> Result<(), kube_sched::Error> {
//!     let mut cluster = Simulation::from_yaml(CLUSTER)?;
//!     let placements = cluster.place_pending();
//!     assert_eq!(placements[0].node.as_deref(), Some("large"));
//!     assert!(placements[1].message.starts_with("0/2 nodes are available: 2 Insufficient cpu."));
//!
//!     let mut larger = cluster.fork();
//!     larger.add_node_like("large", "new")?;
//!     assert_eq!(larger.place_pending()[0].node.as_deref(), Some("new"));
//!     assert!(!larger.drain(&["large"])?.is_complete());
//!     Ok(())
//! }
//! ```
//!
//! Objects that no API server has stored, such as these, get the defaults that a server would give them: see
//! [`simulation`].
//!
//! # Placing jobs on GPUs
//! [`PodInfo::builder`] and [`NodeInfo::builder`] need no manifests, [`Simulation::place_group`] places all pods or
//! none, and a [`framework::Reason`] says why in a form that a program can match:
//! ```
//! use kube_sched::framework::{Profile, Reason};
//! use kube_sched::{NodeInfo, PodInfo, Simulation};
//!
//! const GPU: &str = "nvidia.com/gpu";
//!
//! fn job(name: &str, workers: u32, gpus: u32) -> Result<Vec<PodInfo>, kube_sched::Error> {
//!     let worker = |i| PodInfo::builder(format!("{name}-{i}")).cpu(8).resource(GPU, gpus).build();
//!     (0..workers).map(worker).collect()
//! }
//!
//! fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let mut fleet = Simulation::default().with_profiles(&[Profile::bin_packing(&[GPU])]);
//!     for name in ["a", "b"] {
//!         fleet.add_node(NodeInfo::builder(name).cpu(64).memory("512Gi").resource(GPU, 8).build()?);
//!     }
//!
//!     // Small workers share a node, which keeps the other one free.
//!     let small = fleet.place_group(&job("small", 3, 2)?)?;
//!     assert!(small.iter().all(|worker| worker.node == small[0].node));
//!
//!     // Only one of these workers fits, so none is placed.
//!     let refused = fleet.place_group(&job("large", 2, 8)?).unwrap_err();
//!     assert_eq!(refused.unplaced.reasons_on("a"), [Reason::insufficient(GPU)]);
//!     assert!(fleet.place_group(&job("medium", 1, 8)?).is_ok());
//!     Ok(())
//! }
//! ```
//!
//! # Plugins
//! The default profile has the features that Kubernetes v1.37 enables by default. Those that need an API field have
//! no effect if the server drops the field; the others [follow the server's version](Snapshot::set_minor_version).
//! The manual's page of differences lists those from upstream.
//!
//! To write a plugin, start at [`framework::Plugin`]. Each extension point has an example.
//!
//! # Features
//! | Cargo feature | Enables |
//! |---|---|
//! | `testing` | The `testing` module |
//!
//! # Map
//! The layers, lowest first. Each uses only earlier ones.
//!
//! | layer | what belongs there |
//! |---|---|
//! | [`resources`], [`selector`] | requests as integers; selectors and tolerations |
//! | [`snapshot`] | cluster state as a structure of arrays, forked in O(1) |
//! | [`framework`] | extension points, the plugin registry and profiles |
//! | [`queue`], [`mod@schedule`] | the scheduling queue's settings, and the scheduling cycle |
//! | [`plugins`] | the in-tree plugins |
//! | [`simulation`] | what-if scheduling on a live cluster, a dump or manifests |
//! | `extender`, `metrics`, `waiting` | HTTP extenders, Prometheus metrics, and the pods that wait at Permit |
//! | `config` | the settings, and the parsing and validation of a `KubeSchedulerConfiguration` |
//! | `driver` | all I/O with the API server: watches, bindings, evictions and events |
//!
//! The public modules are those of `kube-sched-core`. Its `testing` module has test fixtures.

mod config;
mod driver;
mod extender;
mod metrics;
mod waiting;

pub use config::{ClientConnection, Config, LeaderElection, Settings};
pub use driver::Scheduler;
pub use extender::{Extender, ExtenderConfig, ExtenderTls};
pub use kube_ctrl_informer::Clock;
#[doc(hidden)]
pub use kube_sched_core::internal;
#[cfg(feature = "testing")]
pub use kube_sched_core::testing;
pub use kube_sched_core::{
    Decision, EquivalenceCache, Error, FieldError, NodeBuilder, NodeId, NodeInfo, Outcome, Phase,
    PodAdmission, PodBuilder, PodInfo, PodTemplate, Simulation, Snapshot, framework, plugins, queue,
    resources, schedule, selector, simulation, snapshot, takes_part,
};
pub use metrics::Metrics;
pub use waiting::{WaitingPod, WaitingPods};

// Dependencies whose types appear in the API.
pub use kube_sched_core::{async_trait, fastrand, jiff, k8s_openapi, kube, serde_json};
pub use {futures, prometheus_client, tokio_util};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
