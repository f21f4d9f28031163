//! The Kubernetes roles composed in one process, over the caller's backends. `kube-cluster` re-exports this crate and documents its use.
//!
//! It reads no command line, installs no log subscriber and handles no signal.
//!
//! | part | job |
//! |---|---|
//! | [`Builder`], [`Cluster`] | an API server in this process, with the controllers, the scheduler, add-ons and nodes |
//! | [`Assembly`] | starts a [`Node`], [`Dns`] or an ingress against any API server, and reconciles their objects |
//! | [`Supervisor`] | runs the tasks, and stops all when one fails |
//! | [`wrap`] | decorators of stores and runtimes |
//! | `testing` | a cluster with simulated nodes, faults and paused time |

mod assembly;
mod builder;
mod built_in;
pub mod certificates;
mod clients;
mod cluster;
pub mod cores;
mod dns;
mod error;
pub mod gated_network;
#[cfg(feature = "ingress")]
pub mod ingress;
pub mod kubelets;
mod node;
#[doc(hidden)]
pub mod objects;
mod policies;
pub mod rbac;
mod serve;
mod supervisor;
#[cfg(feature = "testing")]
pub mod testing;
pub mod volumes;
mod working;
pub mod wrap;

pub use assembly::Assembly;
pub use builder::{Builder, Startup};
pub use cluster::Cluster;
pub use dns::{DNS_ADDRESS_INDEX, Dns, nth_address};
pub use error::{Error, Failure, Result, explained};
#[cfg(feature = "ingress")]
pub use ingress::Ingress;
pub use k8s_openapi;
pub use node::{CONTROL_PLANE_LABEL, Node, READY_TIMEOUT, RunningNode};
pub use policies::NetworkPolicies;
pub use supervisor::Supervisor;
