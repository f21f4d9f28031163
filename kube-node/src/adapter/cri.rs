//! Adapters for the Container Runtime Interface (CRI v1), in both directions. [`CriRuntime`] implements
//! [`Runtime`](crate::seam::Runtime) and [`ImageService`](crate::seam::ImageService) on top of containerd,
//! CRI-O or any other runtime that listens on a CRI socket. [`CriServer`] serves any `Runtime` on such a
//! socket.
//!
//! # The client
//! The client's only state is the last list of sandboxes and containers, from which events are derived if the
//! runtime does not stream them. CRI cannot express three things: the signal for
//! [`stop_container`](crate::seam::Runtime::stop_container) (the runtime uses the image's), the process count
//! in [`stats`](crate::seam::RuntimeMetrics::stats) (reported as 0), and a distinct error for an unknown runtime
//! handler.
//!
//! The kubelet and the runtime must use the same cgroup driver. The runtime's driver is queried before each
//! sandbox is created; if the runtime cannot report it, as with containerd before 2.0,
//! [`CriConfig::cgroup_driver`] applies. The client creates a pod's cgroup and sets its limits before the
//! first sandbox, and removes it with the last. Slices are registered with systemd over the system bus, which
//! requires the feature `logind`; without it their limits are lost when systemd reloads, until the kubelet
//! writes them again.

mod cgroup;
mod compat;
mod config;
mod connection;
mod container;
mod error;
mod features;
mod images;
mod inspect;
mod linux;
mod runtime;
mod sandbox;
mod server;
mod session;
mod stats;
mod streams;
#[cfg(test)]
mod tests;
mod trace;
mod watch;

pub use config::{CgroupDriver, CriConfig};
pub use connection::CriRuntime;
pub use server::CriServer;
