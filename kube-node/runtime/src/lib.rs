//! Internal crate, without a stable API: the embedded container runtime, its image store and its pod network.
//!
//! Use them through `kube_node::runtime::embedded` and `kube_node::network`. This crate implements the traits of
//! `kube-node-seam`. Only [`network::mesh`], which watches Nodes, talks to an API server.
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
