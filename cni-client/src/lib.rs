//! Public crate: attaches containers to networks through [CNI][spec] plugin binaries. It reads network configuration
//! lists and runs their plugin chains (`ADD`, `CHECK`, `DEL`, `STATUS`, `GC`, `VERSION`).
//!
//! It follows version 1.1.0 of the specification and supports plugins of versions 0.3.0 to 1.1.0. It does not create
//! network namespaces, and leaves configuring interfaces to the plugins.
//!
//! # Start here
//!
//! Load a [`NetworkList`], describe the container's interface as an [`Attachment`], and pass both to a [`Client`].
//! [`Client::add`] returns the addresses in an [`AddResult`], and [`Client::del`] releases them.
//!
//! ```no_run
//! use cni_client::{Attachment, Client, Config, NetworkList};
//!
//! # async fn example() -> Result<(), cni_client::Error> {
//! let client = Client::new(Config { plugin_dirs: vec!["/opt/cni/bin".into()], ..Config::default() });
//! let network = NetworkList::first_in("/etc/cni/net.d")?;
//! let attachment = Attachment::new("container-1", "/var/run/netns/one", "eth0");
//! let result = client.add(&network, &attachment).await?;
//! println!("the container's address is {}", result.ips[0].address);
//! client.del(&network, &attachment).await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Map
//!
//! - [`Client`]: the operations of the specification's section 2 over a whole list (`client.rs`).
//! - [`NetworkList`]: a network configuration list, section 1 (`network.rs`); [`Attachment`]: a container
//!   interface on that network.
//! - [`CachedAttachment`]: an attachment that awaits its `DEL` (`client/inventory.rs`).
//! - [`AddResult`]: addresses, routes and interfaces, section 5 (`result.rs`).
//! - `cache.rs` caches the configuration and result of an `ADD`, so that `CHECK`, `DEL` and `GC` invoke the same
//!   plugins even if the network configuration has changed; `convert.rs` converts results to the version that a plugin
//!   expects; `exec.rs` executes one plugin.
//! - [`Error`]: the error type, with variants grouped by how the caller can react.
//!
//! [spec]: https://github.com/containernetworking/cni/blob/main/SPEC.md

mod attachment;
mod cache;
mod client;
mod config;
mod convert;
mod error;
mod exec;
mod network;
mod result;

pub use attachment::Attachment;
pub use cache::CachedAttachment;
pub use client::Client;
pub use config::Config;
pub use error::{Error, Result};
pub use network::{NetworkList, Plugin};
pub use result::{AddResult, Address, Dns, Interface, Route};

// Dependencies whose types appear in the API.
pub use {ipnet, serde_json};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
