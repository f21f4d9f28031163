//! A Linux container runtime as a library, which needs no daemon, runc or CNI binaries.
//!
//! This crate implements the traits of `kube-node-seam` and does not depend on the Kubernetes API.
//! `kube-node` re-exports it under the `embedded` feature.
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
