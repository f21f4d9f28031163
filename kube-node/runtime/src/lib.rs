//! A Linux container runtime as a library, which needs no daemon, runc or CNI binaries.
//!
//! This crate implements the traits of `kube-node-seam`. Only [`network::mesh`], which watches Nodes, talks to
//! an API server. `kube-node` re-exports the crate under the `embedded` feature.
//!
//! ```no_run
//! use std::{path::PathBuf, sync::Arc};
//! use kube_node_runtime::embedded::{EmbeddedConfig, EmbeddedRuntime};
//! use kube_node_seam::{NetworkPlugin, Result, Runtime};
//!
//! // `main` must call `kube_node_runtime::shim::maybe_run()` first.
//! async fn start(network: Arc<dyn NetworkPlugin>) -> Result<EmbeddedRuntime> {
//!     let config = EmbeddedConfig::new(PathBuf::from("/var/lib/my-node"), network);
//!     let runtime = EmbeddedRuntime::open(config).await?;
//!     runtime.images().pull("busybox", None).await?;
//!     Ok(runtime)
//! }
//! ```
//!
//! - [`embedded`] implements the [`Runtime`](kube_node_seam::Runtime) trait.
//! - [`shim`] is the per-pod supervisor process, which starts the pod's containers and survives kubelet restarts.
//! - [`image`] pulls, imports and stores container images.
//! - [`network`] is a routed pod network, including the overlay between nodes.
//! - `cdi` reads Container Device Interface (CDI) specs.

mod cdi;
pub mod embedded;
pub mod image;
pub mod network;
pub mod shim;

// Dependencies whose types appear in the API.
pub use {ipnet, jiff, k8s_openapi, kube, tokio_util};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct ReadmeDoctests;
