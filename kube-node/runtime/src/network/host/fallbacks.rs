//! What a machine without a network lacks for a cluster.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::{IpNet, Ipv4Net};
use kube_node_seam::{Error, Result};
use netlink_packet_core::{NLM_F_CREATE, NLM_F_DUMP};
use netlink_packet_route::RouteNetlinkMessage as Message;
use netlink_packet_route::route::{RouteAttribute, RouteMessage, RouteProtocol, RouteScope, RouteType};
use rustix::io::Errno;

use crate::network::link::{address, destination, route};
use crate::network::netlink::{Part, Socket};

/// The index of `lo` in every network namespace.
const LOOPBACK: u32 = 1;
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
    /// Ranges that get a route, each with the source address of connections to it. Only IPv4 counts. Default: none.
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
        let own = address(LOOPBACK, ADDRESS);
        let change = match self.address {
            true => (NLM_F_CREATE, Message::NewAddress(own)),
            false => (0, Message::DelAddress(own)),
        };
        let done = socket.execute_unless(change, &[Errno::EXIST, Errno::ADDRNOTAVAIL]);
        done.map_err(Error::io(format!("change the address {ADDRESS} of lo")))?;
        self.apply_routes(&socket).map_err(Error::io("change the fallback routes to Services"))
    }

    fn apply_routes(&self, socket: &Socket) -> std::io::Result<()> {
        let wanted: Vec<_> = self.routes.iter().filter_map(ipv4).collect();
        let mut present = BTreeSet::new();
        socket.ask(NLM_F_DUMP, Message::GetRoute(RouteMessage::default()), |answer| match answer {
            Message::NewRoute(route) if route.header.protocol == RouteProtocol::Other(Self::ROUTES) => {
                present.extend(destination(&route));
            }
            _ => {}
        })?;
        for surplus in present.iter().filter(|range| !wanted.iter().any(|(to, _)| to == *range)) {
            socket.execute_unless((0, Message::DelRoute(to_loopback(*surplus))), &[Errno::SRCH])?;
        }
        for (to, source) in wanted.into_iter().filter(|(to, _)| !present.contains(to)) {
            let mut missing = to_loopback(to);
            missing.attributes.push(RouteAttribute::PrefSource(source.into()));
            socket.execute_unless((NLM_F_CREATE, Message::NewRoute(missing)), &[Errno::EXIST])?;
        }
        Ok(())
    }
}

fn ipv4(route: &(IpNet, IpAddr)) -> Option<(Ipv4Net, Ipv4Addr)> {
    match route {
        (IpNet::V4(to), IpAddr::V4(source)) => Some((to.trunc(), *source)),
        _ => None,
    }
}

/// With the worst metric, so that any other route to the same range wins.
fn to_loopback(to: Ipv4Net) -> RouteMessage {
    let mut message = route(to, RouteType::Unicast, RouteScope::Link);
    message.header.protocol = RouteProtocol::Other(Fallbacks::ROUTES);
    message.attributes.extend([RouteAttribute::Oif(LOOPBACK), RouteAttribute::Priority(u32::MAX)]);
    message
}
