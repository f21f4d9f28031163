//! A CSI v1 client and server: use a driver's socket as a [`StoragePlugin`](crate::seam::StoragePlugin), or
//! serve any `StoragePlugin` as a CSI driver.
//!
//! A kubelet needs neither to use CSI drivers: it discovers the drivers that register in `plugins_registry/`
//! under its root directory.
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
//! - Calls to a driver time out after two minutes. A driver's capabilities are read once, when it registers.
//! - Volume health (`VOLUME_CONDITION`) is not reported.
//! - The server does not support snapshots, clones, attachments or capacity tracking.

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
