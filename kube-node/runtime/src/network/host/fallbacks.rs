//! The fallback address and routes that let a cluster run on a host without a network.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use kube_node_seam::{Error, Result};
use netlink_packet_core::NLM_F_DUMP;
use netlink_packet_route::RouteNetlinkMessage as Message;
use netlink_packet_route::route::{RouteAttribute, RouteMessage, RouteProtocol, RouteScope, RouteType};
use rustix::io::Errno;

use super::HostNetwork;
use crate::network::link::{LOOPBACK, address, destination, route};
use crate::network::netlink::{NetlinkRequest, NetlinkSubsystem, NetnsSocket};

const ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 0, 8);

/// An address and routes on `lo` that substitute for a real network.
///
/// A connection is routed before nftables can DNAT it, so a host without a default route needs a route to the
/// cluster IPs. Pods also cannot reach a node whose only address is 127.0.0.1.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LoopbackFallbacks {
    /// Whether to assign [`LoopbackFallbacks::ADDRESS`] to the host. Defaults to false.
    pub address: bool,
    /// The CIDRs to add routes for, each with the source address to use. Defaults to none.
    pub routes: Vec<(IpNet, IpAddr)>,
}

impl LoopbackFallbacks {
    /// The node IP for a host without any other address: the RFC 7600 dummy address, which no network uses.
    pub const ADDRESS: IpAddr = IpAddr::V4(ADDRESS);
    /// The route protocol number that identifies the fallback routes.
    pub(super) const ROUTE_PROTOCOL: u8 = 108;

    /// Reconciles the calling thread's network namespace to exactly this fallback address and these routes;
    /// the default value removes them all. Idempotent.
    ///
    /// # Errors
    /// Fails if the kernel rejects a change.
    pub fn apply(&self) -> Result<()> {
        let socket =
            NetnsSocket::open(None, NetlinkSubsystem::Routing).map_err(Error::io("open a routing socket"))?;
        let own = address(LOOPBACK, Self::ADDRESS);
        let change = if self.address {
            NetlinkRequest::create_non_exclusive(Message::NewAddress(own))
        } else {
            NetlinkRequest::new(Message::DelAddress(own))
        };
        let done = socket.execute_ignoring(change, &[Errno::EXIST, Errno::ADDRNOTAVAIL]);
        done.map_err(Error::io(format!("change the address {ADDRESS} of lo")))?;
        self.apply_routes(&socket)
    }

    fn apply_routes(&self, socket: &NetnsSocket) -> Result<()> {
        // Only IPv6 routes need to know the host's interfaces.
        let has_ipv6 = self.routes.iter().any(|(to, _)| to.addr().is_ipv6());
        let host = if has_ipv6 { HostNetwork::read_in(None)? } else { HostNetwork::default() };

        let mut desired = BTreeMap::new();
        for &(to, source) in &self.routes {
            if let Some(next_hop) = next_hop_attributes(to, source, &host, socket) {
                desired.insert(to.trunc(), next_hop);
            }
        }
        sync_routes(socket, desired).map_err(Error::io("change the fallback routes to Services"))
    }
}

/// Makes the fallback routes exactly those to the `desired` CIDRs, each with its next hop.
fn sync_routes(socket: &NetnsSocket, desired: BTreeMap<IpNet, Vec<RouteAttribute>>) -> std::io::Result<()> {
    let mut present = BTreeSet::new();
    socket.query(NLM_F_DUMP, Message::GetRoute(RouteMessage::default()), |reply| {
        if let Message::NewRoute(route) = reply
            && route.header.protocol == RouteProtocol::Other(LoopbackFallbacks::ROUTE_PROTOCOL)
            && let Some(to) = destination(&route)
        {
            present.insert(to);
        }
    })?;

    for stale in present.iter().filter(|range| !desired.contains_key(range)) {
        let request = NetlinkRequest::new(Message::DelRoute(fallback_route(*stale)));
        socket.execute_ignoring(request, &[Errno::SRCH])?;
    }
    for (to, next_hop) in desired.into_iter().filter(|(to, _)| !present.contains(to)) {
        let mut missing = fallback_route(to);
        missing.attributes.extend(next_hop);
        let request = NetlinkRequest::create_non_exclusive(Message::NewRoute(missing));
        socket.execute_ignoring(request, &[Errno::EXIST, Errno::NETDOWN])?;
    }
    Ok(())
}

/// Returns a fallback route's next-hop attributes. Linux treats an IPv6 route via `lo` as unreachable, so
/// IPv6 uses the interface of the source address.
fn next_hop_attributes(
    to: IpNet,
    source: IpAddr,
    host: &HostNetwork,
    socket: &NetnsSocket,
) -> Option<Vec<RouteAttribute>> {
    match (to, source) {
        (IpNet::V4(_), IpAddr::V4(_)) => {
            Some(vec![RouteAttribute::Oif(LOOPBACK), RouteAttribute::PrefSource(source.into())])
        }
        (IpNet::V6(_), IpAddr::V6(_)) => {
            let (_, interface) = host.addresses().find(|(address, _)| *address == source)?;
            let index = match socket.interface_index(interface) {
                Ok(index) => index?,
                Err(error) => {
                    tracing::debug!(interface, %to, %error, "failed to find an interface, leaving out its fallback route");
                    return None;
                }
            };
            if index == LOOPBACK { None } else { Some(vec![RouteAttribute::Oif(index)]) }
        }
        _ => None,
    }
}

/// Builds a fallback route with the highest metric, so that any other route to the same CIDR wins.
fn fallback_route(to: IpNet) -> RouteMessage {
    let mut message = route(to, RouteType::Unicast, RouteScope::Link);
    message.header.protocol = RouteProtocol::Other(LoopbackFallbacks::ROUTE_PROTOCOL);
    message.attributes.push(RouteAttribute::Priority(u32::MAX));
    message
}
