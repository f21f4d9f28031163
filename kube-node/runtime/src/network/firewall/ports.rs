//! Ranges of the host's ports.

use std::ops::RangeInclusive;

use kube_node_seam::Protocol;

/// Consecutive ports of one protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortRange {
    /// The transport protocol.
    pub protocol: Protocol,
    /// The first and the last port.
    pub ports: RangeInclusive<u16>,
}

impl PortRange {
    /// Creates a range of one port.
    #[must_use]
    pub fn single(protocol: Protocol, port: u16) -> Self {
        Self { protocol, ports: port..=port }
    }
}

/// Parses a protocol's name, as Kubernetes or firewalld spells it.
pub(super) fn parse_protocol(name: &str) -> Option<Protocol> {
    match name {
        "TCP" | "tcp" => Some(Protocol::Tcp),
        "UDP" | "udp" => Some(Protocol::Udp),
        "SCTP" | "sctp" => Some(Protocol::Sctp),
        _ => None,
    }
}
