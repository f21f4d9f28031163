//! The Container Runtime Interface (CRI v1) in both directions. [`CriRuntime`] is a [`Runtime`](crate::seam::Runtime) and
//! [`ImageService`](crate::seam::ImageService) over containerd, CRI-O and every other runtime that listens on a CRI socket. [`CriServer`]
//! serves any `Runtime` on such a socket.
//!
//! # The client
//! Nothing is kept here but the last listing, which the events are made from where the runtime pushes none. Three things the protocol can't say are lost:
//! the signal of [`stop_container`](crate::seam::Runtime::stop_container) (the runtime takes the image's), the number of processes in
//! [`stats`](crate::seam::Runtime::stats) (0), and an unknown runtime handler looks like any other failure.
//!
//! The kubelet and the runtime must use the same cgroup driver. The runtime is asked for its own before each sandbox; where it can't be asked, as containerd before
//! 2.0, [`CriConfig::cgroup_driver`] decides. A pod's cgroup is made and limited here before its first sandbox, and removed with its last. systemd is
//! told of slices over the system bus, which takes the feature `logind`; without it their limits are lost when systemd reloads, until the kubelet writes them again.

mod cgroup;
mod config;
mod connection;
mod container;
mod error;
mod features;
mod fit;
mod images;
mod linux;
mod look;
mod runtime;
mod sandbox;
mod server;
mod session;
mod stats;
#[cfg(test)]
mod tests;
mod watch;

pub use config::{CgroupDriver, CriConfig};
pub use connection::CriRuntime;
pub use server::CriServer;
