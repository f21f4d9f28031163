//! Reverse tunnels to kubelets that accept no inbound connections.
//!
//! A node sends [`request`] to each API server, with its client certificate, and passes the upgraded connection to
//! [`serve`]. The roles then swap: the API server is the HTTP/2 client, and opens a `CONNECT` stream for each
//! connection to the kubelet.
//!
//! - The node needs the verb `get` on the non-resource URL [`PATH`].
//! - A tunnel belongs to the node that the certificate names, and replaces that node's previous one. It ends when
//!   the certificate expires.
//! - A Node with the label [`LABEL`] set to `true` is reached only through its tunnel. Its address is never dialed,
//!   because a private address may be another machine's on the API server's network.
//! - A stream names no destination, and an HTTP/2 server cannot open streams. So a tunnel gives neither side access
//!   to the other's network.
//! - Each stream carries the usual mutual TLS. The kubelet's certificate must have the node's name as a DNS name.

mod agent;
mod connector;
mod executor;
mod registry;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub use agent::{request, serve};
pub(crate) use connector::TunnelConnector;
pub(crate) use registry::NodeTunnels;

/// The non-resource URL at which a node opens its tunnel.
pub const PATH: &str = "/node-tunnel";
/// The label that is `true` on a Node whose kubelet is reached through a tunnel.
pub const LABEL: &str = "cluster.local/node-tunnel";
/// The value of the `Upgrade` header.
pub(crate) const PROTOCOL: &str = "node-tunnel/1";

const MAX_STREAMS: u32 = 1000;
const STREAM_WINDOW: u32 = 256 << 10;
/// The window has room for every stream, so that clients that stop reading cannot stall the others.
const CONNECTION_WINDOW: u32 = MAX_STREAMS * STREAM_WINDOW;

/// Pings keep a NAT's mapping alive, and detect a lost one.
const PING_INTERVAL: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(20);
