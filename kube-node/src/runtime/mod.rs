//! Implementations of the [`Runtime`](crate::seam::Runtime) seam.

pub mod fake;

#[cfg(feature = "embedded")]
pub use kube_node_runtime::embedded;
