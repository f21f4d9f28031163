//! CSI v1, in both directions: a driver's socket as a [`StoragePlugin`](crate::seam::StoragePlugin), and any `StoragePlugin` as a driver.
//!
//! A kubelet needs neither to use drivers: it finds those that register in `plugins_registry/` of its root directory.
//!
//! ```no_run
//! use std::sync::Arc;
//! use kube_node::csi::{CsiPlugin, CsiServer};
//! use kube_node::{LocalVolumes, VolumeFolders};
//!
//! # async fn both() -> kube_node::Result<()> {
//! let volumes = Arc::new(LocalVolumes::new(VolumeFolders::new("/srv/volumes")).on_node("node-1"));
//! let server = CsiServer::new(volumes.clone()).with_provisioner(volumes);
//! tokio::spawn(server.listen("/run/csi.sock".as_ref())?);
//! let plugin = CsiPlugin::connect("/run/csi.sock").await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Limits
//! - A call to a driver may take two minutes. Its capabilities are read when it registers.
//! - Volume health (`VOLUME_CONDITION`) is not reported, SELinux mount options are not passed, and
//!   `nodeAllocatableUpdatePeriodSeconds` has no effect.
//! - The server has no snapshots, clones, attachments or capacity tracking.

mod capability;
mod client;
mod controller;
mod exclusive;
mod messages;
mod node;
mod server;
#[cfg(test)]
mod tests;

pub use client::CsiPlugin;
pub use server::CsiServer;
