//! Which container has which devices, for monitors of the node: upstream's PodResources API `v1` on `pod-resources/kubelet.sock` in the kubelet's folder.
//!
//! No container has CPUs or memory of its own, so nothing is told of these.
//!
//! `messages` are the protocol's, `answers` makes them, and `server` listens.

mod answers;
mod messages;
mod server;

pub(crate) use answers::Sources;
#[cfg(test)]
pub(crate) use messages::{Empty, GetAnswer, GetRequest, Pods};
pub(crate) use server::serve;
