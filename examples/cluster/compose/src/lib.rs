//! The Kubernetes roles composed in one process, over the caller's backends. `kube-cluster` re-exports this crate and documents its use.
//!
//! It reads no command line, installs no log subscriber and handles no signal.

mod builder;
pub mod certificates;
mod clients;
mod cluster;
mod error;
pub mod gated_network;
pub mod kubelets;
mod node;
pub mod objects;
pub mod rbac;
mod serve;
#[cfg(feature = "testing")]
pub mod testing;
pub mod volumes;
mod working;

pub use builder::Builder;
pub use cluster::Cluster;
pub use error::{Error, Failure, Result};
pub use k8s_openapi;
pub use node::Node;
