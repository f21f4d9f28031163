//! Implementations of the [`Runtime`](crate::seam::Runtime) trait.

pub mod fake;

#[cfg(feature = "embedded")]
pub use kube_node_runtime::embedded;
