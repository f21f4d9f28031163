//! Netlink messages for entries and the VXLAN interface.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use netlink_packet_route::AddressFamily::{self, Bridge, Inet, Inet6};
use netlink_packet_route::RouteNetlinkMessage as Message;
use netlink_packet_route::address::{AddressAttribute, AddressMessage};
use netlink_packet_route::link::{
    InfoData, InfoKind, InfoVxlan, LinkAttribute, LinkFlags, LinkInfo, LinkMessage,
};
use netlink_packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use netlink_packet_route::route::{
    RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteProtocol, RouteScope, RouteType,
};

use super::entry::{Entry, Link, Mac, Step, Tunnel};
use super::plan::Way;

/// By which our routes are known: a number that no routing program has.
const OURS: RouteProtocol = RouteProtocol::Other(crate::network::MESH_ROUTES);

const NOBODY: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// What takes a step, with its flags. `tunnel` is the number of the tunnel's interface.
pub(super) fn step(step: Step, tunnel: u32) -> (u16, Message) {
    let (entry, flags) = match step {
        Step::Remove(entry) => (entry, None),
        // A route of somebody else's stands.
        Step::Add(entry @ Entry::Route { .. }) => (entry, Some(NLM_F_CREATE | NLM_F_EXCL)),
        Step::Add(entry) | Step::Replace(entry) => (entry, Some(NLM_F_CREATE | NLM_F_REPLACE)),
    };
    let message = match (entry, flags) {
        (Entry::Neighbour { end, mac }, Some(_)) => {
            Message::NewNeighbour(neighbour(end.into(), tunnel, mac, end))
        }
        (Entry::Neighbour { end, mac }, None) => {
            Message::DelNeighbour(neighbour(end.into(), tunnel, mac, end))
        }
        (Entry::Forward { mac, to }, Some(_)) => Message::NewNeighbour(neighbour(Bridge, tunnel, mac, to)),
        (Entry::Forward { mac, to }, None) => Message::DelNeighbour(neighbour(Bridge, tunnel, mac, to)),
        (Entry::Route { to, via, link }, Some(_)) => Message::NewRoute(route(to, via, number(link, tunnel))),
        (Entry::Route { to, via, link }, None) => Message::DelRoute(route(to, via, number(link, tunnel))),
    };
    (flags.unwrap_or_default(), message)
}

fn number(link: Link, tunnel: u32) -> u32 {
    match link {
        Link::Number(number) => number,
        Link::Tunnel => tunnel,
    }
}

/// The two kinds differ in their family: what an address' hardware address is, and on which machine that is.
fn neighbour(family: AddressFamily, link: u32, mac: Mac, address: IpAddr) -> NeighbourMessage {
    let mut message = NeighbourMessage::default();
    message.header.family = family;
    message.header.ifindex = link;
    message.header.state = NeighbourState::Permanent;
    if family == Bridge {
        message.header.flags = NeighbourFlags::Own;
    }
    message.attributes = vec![
        NeighbourAttribute::Destination(address.into()),
        NeighbourAttribute::LinkLayerAddress(mac.0.to_vec()),
    ];
    message
}

fn route(to: IpNet, via: IpAddr, link: u32) -> RouteMessage {
    let mut message = RouteMessage::default();
    message.header = RouteHeader {
        address_family: to.addr().into(),
        destination_prefix_length: to.prefix_len(),
        table: RouteHeader::RT_TABLE_MAIN,
        protocol: OURS,
        scope: RouteScope::Universe,
        kind: RouteType::Unicast,
        // The other end is on the link, whatever range the link's own address is from.
        flags: RouteFlags::Onlink,
        ..RouteHeader::default()
    };
    message.attributes = vec![
        RouteAttribute::Destination(to.network().into()),
        RouteAttribute::Gateway(via.into()),
        RouteAttribute::Oif(link),
    ];
    message
}

/// Asks how an address is reached.
pub(super) fn way_to(address: IpAddr) -> Message {
    let mut message = RouteMessage::default();
    (message.header.address_family, message.header.destination_prefix_length) =
        (address.into(), IpNet::from(address).prefix_len());
    message.attributes = vec![RouteAttribute::Destination(address.into())];
    Message::GetRoute(message)
}

/// The answer to that.
pub(super) fn way_of(route: &RouteMessage) -> Way {
    let (link, via) = (link_of(route), gateway_of(route));
    match (route.header.kind, link, via) {
        (RouteType::Local, ..) => Way::Here,
        (RouteType::Unicast, Some(link), None) => Way::Link(link),
        (RouteType::Unicast, ..) => Way::Router,
        _ => Way::Nowhere,
    }
}

fn link_of(route: &RouteMessage) -> Option<u32> {
    route.attributes.iter().find_map(|attribute| match attribute {
        RouteAttribute::Oif(link) => Some(*link),
        _ => None,
    })
}

fn gateway_of(route: &RouteMessage) -> Option<IpAddr> {
    route.attributes.iter().find_map(|attribute| match attribute {
        RouteAttribute::Gateway(via) => crate::network::link::ip(via),
        _ => None,
    })
}

/// Where a route of the main table leads, and whether it is one of ours.
pub(super) fn range_of(route: &RouteMessage) -> Option<(IpNet, bool)> {
    let header = &route.header;
    let to = crate::network::link::destination(route)?;
    (header.table == RouteHeader::RT_TABLE_MAIN).then_some((to, header.protocol == OURS))
}

/// A route as an entry, if it is one of ours.
pub(super) fn route_entry(route: &RouteMessage, tunnel: Option<u32>) -> Option<Entry> {
    let (to, _) = range_of(route).filter(|(_, ours)| *ours)?;
    let (via, link) = (gateway_of(route)?, link_of(route)?);
    let link = if Some(link) == tunnel { Link::Tunnel } else { Link::Number(link) };
    Some(Entry::Route { to, via, link })
}

/// Asks for everything that is known of neighbours, of one of the two kinds.
pub(super) fn neighbours(family: AddressFamily) -> Message {
    let mut message = NeighbourMessage::default();
    message.header.family = family;
    Message::GetNeighbour(message)
}

/// A neighbour as an entry, if it is the tunnel's.
pub(super) fn neighbour_entry(neighbour: &NeighbourMessage, tunnel: u32) -> Option<Entry> {
    let header = &neighbour.header;
    let mac = neighbour.attributes.iter().find_map(|attribute| match attribute {
        NeighbourAttribute::LinkLayerAddress(bytes) => Some(Mac(bytes.as_slice().try_into().ok()?)),
        _ => None,
    })?;
    let address = neighbour.attributes.iter().find_map(|attribute| match attribute {
        NeighbourAttribute::Destination(NeighbourAddress::Inet(address)) => Some(IpAddr::V4(*address)),
        NeighbourAttribute::Destination(NeighbourAddress::Inet6(address)) => Some(IpAddr::V6(*address)),
        NeighbourAttribute::Destination(NeighbourAddress::Other(bytes)) => {
            let four = <[u8; 4]>::try_from(bytes.as_slice()).map(IpAddr::from);
            four.or_else(|_| <[u8; 16]>::try_from(bytes.as_slice()).map(IpAddr::from)).ok()
        }
        _ => None,
    })?;
    match header.family {
        _ if header.ifindex != tunnel => None,
        Bridge => Some(Entry::Forward { mac, to: address }),
        Inet | Inet6 if header.state == NeighbourState::Permanent => {
            Some(Entry::Neighbour { end: address, mac })
        }
        _ => None,
    }
}

/// Makes the tunnel's interface.
pub(super) fn new_tunnel(name: &str, tunnel: &Tunnel) -> Message {
    let mut link = LinkMessage::default();
    let data = vec![
        InfoVxlan::Id(tunnel.vni),
        match tunnel.outer {
            IpAddr::V4(outer) => InfoVxlan::Local(outer),
            IpAddr::V6(outer) => InfoVxlan::Local6(outer),
        },
        InfoVxlan::Port(tunnel.port),
        // Who is where is told by the cluster, not by whoever sends.
        InfoVxlan::Learning(false),
    ];
    link.attributes = vec![
        LinkAttribute::IfName(name.to_owned()),
        LinkAttribute::Mtu(tunnel.mtu),
        LinkAttribute::Address(Mac::of(tunnel.inner).0.to_vec()),
        LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Vxlan), LinkInfo::Data(InfoData::Vxlan(data))]),
    ];
    Message::NewLink(link)
}

/// Gives an interface its address and switches it on.
pub(super) fn begin(index: u32, address: IpAddr) -> Vec<(u16, Message)> {
    let message = crate::network::link::address(index, address);
    let mut link = LinkMessage::default();
    (link.header.index, link.header.flags, link.header.change_mask) = (index, LinkFlags::Up, LinkFlags::Up);
    vec![(NLM_F_CREATE | NLM_F_EXCL, Message::NewAddress(message)), (0, Message::SetLink(link))]
}

/// Names an interface.
pub(super) fn link(index: u32) -> LinkMessage {
    let mut link = LinkMessage::default();
    link.header.index = index;
    link
}

/// The address of a machine that a message tells of, with the interface that has it; none that is link-local in IPv6.
pub(super) fn address_of(message: &AddressMessage) -> Option<(IpAddr, u32)> {
    message.attributes.iter().find_map(|attribute| match *attribute {
        AddressAttribute::Local(address @ IpAddr::V4(_)) => Some((address, message.header.index)),
        AddressAttribute::Address(IpAddr::V6(address)) if !address.is_unicast_link_local() => {
            Some((address.into(), message.header.index))
        }
        _ => None,
    })
}

/// The largest packet of an interface.
pub(super) fn mtu_of(link: &LinkMessage) -> Option<u32> {
    link.attributes.iter().find_map(|attribute| match attribute {
        LinkAttribute::Mtu(mtu) => Some(*mtu),
        _ => None,
    })
}

/// What a VXLAN interface is like, `None` for one of another kind. One that is off, or half made, is like no tunnel that anybody wants.
pub(super) fn tunnel_of(link: &LinkMessage, inner: Option<IpAddr>) -> Option<Tunnel> {
    let mut found =
        Tunnel { vni: 0, port: 0, outer: NOBODY, inner: NOBODY, mtu: mtu_of(link).unwrap_or_default() };
    let info = link.attributes.iter().find_map(|attribute| match attribute {
        LinkAttribute::LinkInfo(info) => Some(info),
        _ => None,
    })?;
    info.contains(&LinkInfo::Kind(InfoKind::Vxlan)).then_some(())?;
    let data = info.iter().filter_map(|info| match info {
        LinkInfo::Data(InfoData::Vxlan(data)) => Some(data),
        _ => None,
    });
    for value in data.flatten() {
        match value {
            InfoVxlan::Id(vni) => found.vni = *vni,
            InfoVxlan::Port(port) => found.port = *port,
            InfoVxlan::Local(outer) => found.outer = (*outer).into(),
            InfoVxlan::Local6(outer) => found.outer = (*outer).into(),
            _ => {}
        }
    }
    let has = |inner: &IpAddr| link.attributes.contains(&LinkAttribute::Address(Mac::of(*inner).0.to_vec()));
    if link.header.flags.contains(LinkFlags::Up) {
        found.inner = inner.filter(has).unwrap_or(NOBODY);
    }
    Some(found)
}
