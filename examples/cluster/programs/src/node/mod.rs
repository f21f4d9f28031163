//! The kubelet's backends: a container runtime, a pod network and images.
//!
//! | module | purpose |
//! |---|---|
//! | `demo`, `demo_image` | the images that are built from this executable |
//! | `containerd` | imports the control plane image into containerd |
//! | `node_role` | opens the runtime and the network, and serves the kubelet API |
//! | `pod_validation` | validates static pods |

pub mod containerd;
pub mod demo;
pub mod demo_image;
pub mod node_role;
pub mod pod_validation;
