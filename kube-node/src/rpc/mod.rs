//! gRPC over sockets of this machine: with plugins, and with those who ask the kubelet.
//!
//! `link` asks on a socket, `server` answers on one.

mod authority;
mod link;
mod server;

pub(crate) use link::{Link, Peer};
pub(crate) use server::{listen, serve, unary};
