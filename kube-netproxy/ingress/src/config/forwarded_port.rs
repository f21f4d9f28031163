//! A load balancer port that a node forwards to the proxy.

use std::net::SocketAddr;

/// A load balancer port that this node forwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct ForwardedPort {
    /// The address that clients connect to.
    pub address: SocketAddr,
    target_port: u16,
    is_udp: bool,
}

impl ForwardedPort {
    /// States that TCP connections to `address` reach an endpoint's `target_port`.
    #[must_use]
    pub fn tcp(address: SocketAddr, target_port: u16) -> Self {
        Self { address, target_port, is_udp: false }
    }

    /// States that UDP datagrams to `address` reach an endpoint's `target_port`.
    #[must_use]
    pub fn udp(address: SocketAddr, target_port: u16) -> Self {
        Self { address, target_port, is_udp: true }
    }
}
