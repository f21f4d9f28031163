//! Frontends: the forwarding rules for one Service address and port.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

/// A transport protocol that Services support.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Protocol {
    /// TCP, IP protocol 6.
    Tcp,
    /// UDP, IP protocol 17.
    Udp,
    /// SCTP, IP protocol 132.
    Sctp,
}

impl Protocol {
    /// Parses a Kubernetes protocol name; no name means TCP, and an unknown one returns `None`.
    #[must_use]
    pub fn parse(name: Option<&str>) -> Option<Self> {
        match name {
            None | Some("" | "TCP") => Some(Self::Tcp),
            Some("UDP") => Some(Self::Udp),
            Some("SCTP") => Some(Self::Sctp),
            Some(_) => None,
        }
    }

    /// Returns the protocol number used in the IP header.
    #[must_use]
    pub fn number(self) -> u8 {
        match self {
            Self::Tcp => 6,
            Self::Udp => 17,
            Self::Sctp => 132,
        }
    }
}

/// An IP family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Family {
    /// IPv4.
    V4,
    /// IPv6.
    V6,
}

impl Family {
    /// Returns the IP family of an address.
    #[must_use]
    pub fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::V4 } else { Self::V6 }
    }

    /// Returns the family's unspecified (all-zero) address.
    #[must_use]
    pub fn unspecified(self) -> IpAddr {
        match self {
            Self::V4 => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            Self::V6 => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
        }
    }
}

/// The original destination of Service traffic, before DNAT.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Destination {
    /// A virtual IP: a cluster IP, an external IP or a load balancer IP.
    Address(IpAddr),
    /// Any of the node's own addresses (of one family) on which node ports are served.
    NodePort(Family),
}

impl Destination {
    /// The IP version of the traffic.
    #[must_use]
    pub fn family(self) -> Family {
        match self {
            Self::Address(address) => Family::of(address),
            Self::NodePort(family) => family,
        }
    }

    /// Returns the virtual IP, or the unspecified address for a node port.
    #[must_use]
    pub fn address(self) -> IpAddr {
        match self {
            Self::Address(address) => address,
            Self::NodePort(family) => family.unspecified(),
        }
    }
}

/// The key of a frontend: destination, protocol and port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FrontendKey {
    /// The original destination, before DNAT.
    pub destination: Destination,
    /// The transport protocol.
    pub protocol: Protocol,
    /// The destination port.
    pub port: u16,
}

/// A Service endpoint: the address and port that traffic is forwarded to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Backend {
    /// Address of the endpoint, of the same family as the frontend's.
    pub address: IpAddr,
    /// Port of the endpoint.
    pub port: u16,
}

impl fmt::Display for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        std::net::SocketAddr::new(self.address, self.port).fmt(f)
    }
}

/// Selects the clients that are masqueraded (SNAT), so that the endpoint sees the node's address as the source.
#[doc(alias = "SNAT")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Masquerade {
    /// Masquerades only clients outside the pod CIDRs ([`crate::Config::cluster_cidrs`]).
    Outside,
    /// Masquerades all clients.
    Always,
}

/// The action taken for a new connection to a frontend.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FrontendAction {
    /// Forwards to one of these endpoints, chosen uniformly at random. The list is sorted, deduplicated and
    /// never empty.
    Balance(Arc<[Backend]>),
    /// Rejects the connection: the Service has no endpoints at all.
    Reject,
    /// Drops the connection: endpoints exist, but none on this node, and the traffic policy is `Local`.
    Drop,
}

impl FrontendAction {
    /// Returns the endpoints; empty if connections are rejected or dropped.
    #[must_use]
    pub fn backends(&self) -> &[Backend] {
        match self {
            Self::Balance(backends) => backends,
            Self::Reject | Self::Drop => &[],
        }
    }
}

/// The rules for one Service address and port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frontend {
    /// The owning Service port as `namespace/service:port`, for display.
    pub service: Arc<str>,
    /// The action for new connections. If `local` is set, it applies only to connections from inside the cluster.
    pub target: FrontendAction,
    /// With `externalTrafficPolicy: Local`, the action for connections from outside the cluster, which keep
    /// their source address.
    pub local: Option<FrontendAction>,
    /// The session affinity timeout (`sessionAffinity: ClientIP`), in seconds since the client's last connection.
    pub affinity: Option<u32>,
    /// The clients whose traffic is masqueraded.
    pub masquerade: Masquerade,
}
