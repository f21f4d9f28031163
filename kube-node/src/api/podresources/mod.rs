//! Upstream's PodResources API `v1`, which tells monitoring agents which devices, exclusive CPUs and
//! pinned memory each container has. It is served on `pod-resources/kubelet.sock` in the kubelet's root directory.
//!
//! `messages` defines the protobuf messages, `responses` builds them, and `server` serves them.

mod messages;
mod responses;
mod server;

#[cfg(test)]
pub(crate) use messages::{Empty, GetPodResourcesRequest, GetPodResourcesResponse, ListPodResourcesResponse};
pub(crate) use responses::PodResourcesProviders;
pub(crate) use server::serve;
