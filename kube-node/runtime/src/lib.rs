//! A container runtime as a library: no daemon, no runc, no CNI binaries. Linux only.
//!
//! It implements the traits of `kube-node-seam` and knows no Kubernetes API. `kube-node` re-exports it (feature `embedded`).
//!
//! - [`embedded`] is the [`Runtime`](kube_node_seam::Runtime).
//! - [`shim`] is the supervisor of one pod, which starts its containers and outlives the kubelet.
//! - [`image`] pulls, imports and stores images.
//! - [`network`] is a routed pod network, with the overlay between machines.
//! - `cdi` reads the specs of the Container Device Interface.

mod cdi;
pub mod embedded;
pub mod image;
pub mod network;
pub mod shim;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
