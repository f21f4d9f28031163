//! What a machine without a network lacks for a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use kube_node_seam::{Error, Result};
use netlink_packet_core::{NLM_F_CREATE, NLM_F_DUMP};
use netlink_packet_route::RouteNetlinkMessage as Message;
use netlink_packet_route::route::{RouteAttribute, RouteMessage, RouteProtocol, RouteScope, RouteType};
use rustix::io::Errno;

use super::HostNetwork;
use crate::network::link::{LOOPBACK, address, destination, route};
use crate::network::netlink::{Part, Socket};

const ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 0, 8);

/// An address and routes on `lo` that stand in for a network.
///
/// A connection is routed before nftables can redirect it, so a machine without a default route needs some route to cluster IPs. And pods cannot
/// reach a node whose only address is 127.0.0.1.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fallbacks {
    /// Whether the machine gets [`Fallbacks::ADDRESS`]. Default: false.
    pub address: bool,
    /// Ranges that get a route, each with the source address of connections to it. Default: none.
    pub routes: Vec<(IpNet, IpAddr)>,
}

impl Fallbacks {
    /// The address of a node that has no other: RFC 7600's dummy address, which no network uses.
    pub const ADDRESS: IpAddr = IpAddr::V4(ADDRESS);
    /// The protocol number that marks the routes.
    pub(super) const ROUTES: u8 = 108;

    /// Makes the calling thread's network namespace have exactly these; the default value removes all. Idempotent.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub fn apply(&self) -> Result<()> {
        let socket = Socket::open(None, Part::Routing).map_err(Error::io("open a routing socket"))?;
        let own = address(LOOPBACK, Self::ADDRESS);
        let change = match self.address {
            true => (NLM_F_CREATE, Message::NewAddress(own)),
            false => (0, Message::DelAddress(own)),
        };
        let done = socket.execute_unless(change, &[Errno::EXIST, Errno::ADDRNOTAVAIL]);
        done.map_err(Error::io(format!("change the address {ADDRESS} of lo")))?;
        self.apply_routes(&socket)
    }

    fn apply_routes(&self, socket: &Socket) -> Result<()> {
        let failed = || Error::io("change the fallback routes to Services");
        let has_ipv6 = self.routes.iter().any(|(to, _)| to.addr().is_ipv6());
        let host = if has_ipv6 { HostNetwork::read_in(None)? } else { HostNetwork::default() };
        let wanted = self
            .routes
            .iter()
            .filter_map(|(to, source)| Some((to.trunc(), way(*to, *source, &host, socket)?)));
        let (wanted, mut present) = (wanted.collect::<BTreeMap<_, _>>(), BTreeSet::new());
        let listed =
            socket.ask(NLM_F_DUMP, Message::GetRoute(RouteMessage::default()), |answer| match answer {
                Message::NewRoute(route) if route.header.protocol == RouteProtocol::Other(Self::ROUTES) => {
                    present.extend(destination(&route));
                }
                _ => {}
            });
        listed.map_err(failed())?;
        for surplus in present.iter().filter(|range| !wanted.contains_key(range)) {
            socket
                .execute_unless((0, Message::DelRoute(fallback(*surplus))), &[Errno::SRCH])
                .map_err(failed())?;
        }
        for (to, way) in wanted.into_iter().filter(|(to, _)| !present.contains(to)) {
            let mut missing = fallback(to);
            missing.attributes.extend(way);
            socket
                .execute_unless((NLM_F_CREATE, Message::NewRoute(missing)), &[Errno::EXIST, Errno::NETDOWN])
                .map_err(failed())?;
        }
        Ok(())
    }
}

/// Linux makes an IPv6 route over `lo` unreachable, so that one takes the interface of its source address.
fn way(to: IpNet, source: IpAddr, host: &HostNetwork, socket: &Socket) -> Option<Vec<RouteAttribute>> {
    match (to, source) {
        (IpNet::V4(_), IpAddr::V4(_)) => {
            Some(vec![RouteAttribute::Oif(LOOPBACK), RouteAttribute::PrefSource(source.into())])
        }
        (IpNet::V6(_), IpAddr::V6(_)) => {
            let (_, interface) = host.addresses().find(|(address, _)| *address == source)?;
            let index = socket.index(interface).ok()??;
            (index != LOOPBACK).then(|| vec![RouteAttribute::Oif(index)])
        }
        _ => None,
    }
}

/// With the worst metric, so that any other route to the same range wins.
fn fallback(to: IpNet) -> RouteMessage {
    let mut message = route(to, RouteType::Unicast, RouteScope::Link);
    message.header.protocol = RouteProtocol::Other(Fallbacks::ROUTES);
    message.attributes.push(RouteAttribute::Priority(u32::MAX));
    message
}
