//! Upstream's Pods API `v1alpha1`, which tells agents on the node its pods with the status that the kubelet has
//! computed, even while the API server is unreachable. It is served on `pods-api/pods-api.sock` in the
//! kubelet's root directory.
//!
//! `messages` defines the protobuf messages, the pod workers fill the `registry`, and `server` serves it.

mod messages;
mod registry;
mod server;
#[cfg(test)]
mod tests;

pub(crate) use registry::PodRegistry;
pub(crate) use registry::ProtobufEncoder;
pub(crate) use server::serve;
