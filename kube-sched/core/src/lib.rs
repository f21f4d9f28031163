//! Public crate: the Kubernetes scheduling cycle and what-if simulation, without an HTTP client.
//!
//! The crate watches no cluster and reads no `KubeSchedulerConfiguration`. `kube-sched` does both, and re-exports
//! everything here at the same paths; its front page is the introduction to both crates.
//!
//! ```
//! let mut cluster = kube_sched_core::Simulation::from_yaml("
//! {apiVersion: v1, kind: Node, metadata: {name: small}, status: {capacity: {cpu: 1, pods: 110}}}
//! ---
//! {apiVersion: v1, kind: Pod, metadata: {name: web}, spec: {containers: [{name: web}]}}")?;
//! assert_eq!(cluster.place_pending()[0].node.as_deref(), Some("small"));
//! # Ok::<(), kube_sched_core::Error>(())
//! ```
//!
//! | Cargo feature | Enables |
//! |---|---|
//! | `client` | The PreBind and Bind extension points, and listing a live cluster, with kube-rs |
//! | `testing` | The `testing` module |
//!
//! # Start here
//! - [`Simulation`] places pods, and adds and drains nodes, in a cluster that is a value.
//! - [`PodInfo::builder`] and [`NodeInfo::builder`] create its pods and nodes without manifests.
//! - [`schedule()`] returns a [`Decision`] for one [`PodInfo`] and a [`Snapshot`].
//! - [`framework::Plugin`] is the trait of plugins, and a [`framework::Profile`] enables them.
//!
//! # Map
//! The layers, lowest first. Each uses only earlier ones.
//!
//! | layer | what belongs there |
//! |---|---|
//! | `error`, `field_error`, `request`, `has_metadata` | errors, untyped API requests, access to metadata |
//! | `defaults`, [`resources`], `admission` | what an API server adds to a new object; quantities and requests as integers |
//! | [`selector`], `terms`, `host_port`, `phase` | selectors and tolerations, affinity and spread terms, host ports, pod phases |
//! | `shared`, `node`, `pod`, `builder`, `workload` | parsed nodes and pods, the data that they share, their builders, and pod groups |
//! | [`snapshot`], `slice_tracker` | the cluster state that a cycle reads, with its indexes, volumes and devices |
//! | [`framework`] | extension points, the plugin registry and profiles |
//! | [`queue`], [`mod@schedule`] | the order and backoff of pending pods; the cycle that filters and scores nodes |
//! | [`plugins`] | the in-tree plugins, preemption among them, and the default profile |
//! | [`simulation`] | what-if scheduling: loading, placing, draining and consolidating |
//! | `internal` | no API: what the crates that are released with this one need of it |

#![cfg_attr(
    not(feature = "client"),
    allow(
        dead_code,
        unused_imports,
        reason = "some code serves only binding; the build with `client` checks it"
    )
)]

mod admission;
mod builder;
mod defaults;
mod error;
mod field_error;
pub mod framework;
#[expect(missing_docs, reason = "internal")]
mod has_metadata;
mod host_port;
mod node;
mod phase;
pub mod plugins;
mod pod;
pub mod queue;
#[cfg(feature = "client")]
#[expect(missing_docs, reason = "internal")]
mod request;
pub mod resources;
pub mod schedule;
pub mod selector;
mod shared;
pub mod simulation;
#[expect(missing_docs, reason = "internal")]
mod slice_tracker;
pub mod snapshot;
mod terms;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod workload;

#[doc(hidden)]
pub mod internal;

pub use admission::PodAdmission;
pub use builder::{NodeBuilder, PodBuilder};
pub use error::Error;
pub use field_error::FieldError;
pub use node::NodeInfo;
pub use phase::Phase;
pub use pod::PodInfo;
pub use schedule::{Decision, EquivalenceCache, Outcome, schedule};
pub use shared::PodTemplate;
pub use simulation::Simulation;
pub use snapshot::{NodeId, Snapshot};

// Dependencies whose types appear in the API.
#[cfg(feature = "client")]
pub use {async_trait::async_trait, kube};
pub use {fastrand, jiff, k8s_openapi, serde_json};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
