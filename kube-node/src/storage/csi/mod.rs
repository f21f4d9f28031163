//! A CSI v1 client and server: use a driver's socket as a [`StoragePlugin`](crate::seam::StoragePlugin), or
//! serve any `StoragePlugin` as a CSI driver.
//!
//! A kubelet needs neither to use CSI drivers: it discovers the drivers that register in `plugins_registry/`
//! under its root directory.
//!
//! [`CsiServer`] has an example of both.
//!
//! # Limits
//! - Calls to a driver time out after two minutes. A driver's capabilities are read once, when it registers.
//! - The server refuses a read-only publish unless its plugin claims `read_only`.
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
