//! Internal crate, without a stable API: the Kubernetes components composed in one process, with pluggable backends.
//!
//! `kube-cluster` re-exports what users need of it. It parses no command line, and installs no log subscriber or
//! signal handler.
//!
//! # Start here
//! | Item | Purpose |
//! |---|---|
//! | [`Builder`], [`Cluster`] | An in-process API server with controllers, scheduler, add-ons and nodes |
//! | `testing::TestCluster` | A test cluster with simulated nodes, fault injection and paused time |
//! | [`Node`] | A kubelet with its runtime, storage and network |
//! | [`ComponentAssembler`] | Starts a [`Node`], [`ClusterDnsServer`] or an ingress controller against any API server, and reconciles their API objects |
//! | [`wrap`] | Decorators for stores and container runtimes |
//!
//! # Layers
//! Each row uses only itself and earlier ones.
//!
//! | Modules | Hold |
//! |---|---|
//! | `error`, `objects`, `clients`, `client_metrics`, `rbac`, `certificates`, `wrap` | Errors, API access, and the components' identities and permissions |
//! | `blocking_pool`, `cores`, `background_runtime`, `supervisor`, `assembly`, `built_in` | Threads and tasks; the [`TaskSupervisor`] stops all components when one fails |
//! | `store`, `component_status`, `kubelets`, `volumes` | Services of the control plane: the store's limits, the path to kubelets, and local volumes |
//! | `endpoint_address`, `policies`, `dns`, `node`, `ingress`, `defaults` | A node, its add-ons, and what they take from their cluster |
//! | `cluster`, `serve`, `builder` | The running cluster, its TLS listener, and its startup |
//! | `testing` | The test cluster |

mod assembly;
mod background_runtime;
mod blocking_pool;
mod builder;
mod built_in;
pub mod certificates;
mod client_metrics;
mod clients;
mod cluster;
mod component_status;
pub mod cores;
mod defaults;
mod dns;
mod endpoint_address;
mod error;
#[cfg(feature = "ingress")]
pub mod ingress;
pub mod kubelets;
mod node;
pub mod objects;
mod policies;
pub mod rbac;
mod serve;
pub mod store;
mod supervisor;
#[cfg(any(feature = "testing", feature = "test-cluster"))]
pub mod testing;
pub mod volumes;
pub mod wrap;

pub use assembly::ComponentAssembler;
pub use background_runtime::BackgroundRuntime;
pub use blocking_pool::keep_blocking_thread;
pub use builder::{Builder, StartingCluster};
pub use client_metrics::{MeasuredService, PendingRequest};
pub use cluster::Cluster;
pub use dns::{ClusterDnsServer, DNS_ADDRESS_INDEX, configure_dns, nth_address};
pub use error::{Error, Failure, Result, explained};
#[cfg(feature = "ingress")]
pub use ingress::IngressController;
pub use k8s_openapi;
#[cfg(feature = "embedded")]
pub use node::with_routes;
pub use node::{CONTROL_PLANE_LABEL, Node, READY_TIMEOUT, RunningNode};
#[cfg(target_os = "linux")]
pub use policies::BridgeCheck;
pub use policies::NetworkPolicyEnforcer;
pub use supervisor::TaskSupervisor;
