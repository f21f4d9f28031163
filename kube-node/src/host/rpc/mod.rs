//! gRPC over Unix sockets, both to plugins and from local clients of the kubelet.
//!
//! `client` makes calls on a socket, and `server` serves them, both through `codec`.

mod client;
mod codec;
mod server;
mod socket_path;

pub(crate) use client::{PluginConnection, ReconnectingClient};
pub(crate) use codec::{BytesCodec, decode, encode};
pub(crate) use server::{listen, serve, serve_at, unary};
pub(crate) use socket_path::{ShortSocketPath, connect};
