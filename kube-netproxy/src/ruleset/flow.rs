//! A connection to evaluate against NetworkPolicies.

use std::net::IpAddr;

use super::Protocol;

/// A connection attempt, with the destination after Service translation (DNAT).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Flow {
    /// The source address.
    pub from: IpAddr,
    /// The destination address.
    pub to: IpAddr,
    /// The transport protocol.
    pub protocol: Protocol,
    /// The destination port.
    pub port: u16,
}

impl Flow {
    /// Creates a flow.
    #[must_use]
    pub fn new(from: IpAddr, to: IpAddr, protocol: Protocol, port: u16) -> Self {
        Self { from, to, protocol, port }
    }

    /// Creates a TCP flow.
    #[must_use]
    pub fn tcp(from: IpAddr, to: IpAddr, port: u16) -> Self {
        Self::new(from, to, Protocol::Tcp, port)
    }
}
