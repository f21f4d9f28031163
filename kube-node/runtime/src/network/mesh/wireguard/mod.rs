//! Configures the kernel's WireGuard through generic netlink, and stores the node's key.

mod client;
mod key;
mod message;
mod roaming;

pub(super) use client::WireGuardClient;
pub(super) use key::{PrivateKey, PublicKey};
pub(super) use message::{WireGuardPeer, WireGuardPeers};
pub(super) use roaming::Roaming;
