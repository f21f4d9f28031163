//! Builds and parses the netlink messages for routes, neighbours, FDB entries and the VXLAN interface.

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

use super::entry::{ForwardingEntry, ForwardingEntryChange, MacAddress, RouteDevice, VxlanDevice};
use super::plan::NodeIpReachability;

/// The route protocol that identifies mesh routes, a number that no routing daemon uses.
const MESH_PROTOCOL: RouteProtocol = RouteProtocol::Other(crate::network::MESH_ROUTES);

const UNSPECIFIED_IP: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// Returns the netlink flags and message that add, replace or remove a route, neighbour entry or FDB entry.
/// `tunnel` is the VXLAN interface's index.
pub(super) fn for_change(step: ForwardingEntryChange, tunnel: u32) -> (u16, Message) {
    let (entry, flags) = match step {
        ForwardingEntryChange::Remove(entry) => (entry, None),
        // Never overwrite a route that the mesh did not create.
        ForwardingEntryChange::Add(entry @ ForwardingEntry::Route { .. }) => {
            (entry, Some(NLM_F_CREATE | NLM_F_EXCL))
        }
        ForwardingEntryChange::Add(entry) | ForwardingEntryChange::Replace(entry) => {
            (entry, Some(NLM_F_CREATE | NLM_F_REPLACE))
        }
    };
    let message = match (entry, flags) {
        (ForwardingEntry::Neighbour { end, mac }, Some(_)) => {
            Message::NewNeighbour(neighbour(end.into(), tunnel, mac, end))
        }
        (ForwardingEntry::Neighbour { end, mac }, None) => {
            Message::DelNeighbour(neighbour(end.into(), tunnel, mac, end))
        }
        (ForwardingEntry::Fdb { mac, to }, Some(_)) => {
            Message::NewNeighbour(neighbour(Bridge, tunnel, mac, to))
        }
        (ForwardingEntry::Fdb { mac, to }, None) => Message::DelNeighbour(neighbour(Bridge, tunnel, mac, to)),
        (ForwardingEntry::Route { to, via, link }, Some(_)) => {
            Message::NewRoute(route(to, via, interface_index(link, tunnel)))
        }
        (ForwardingEntry::Route { to, via, link }, None) => {
            Message::DelRoute(route(to, via, interface_index(link, tunnel)))
        }
    };
    (flags.unwrap_or_default(), message)
}

fn interface_index(link: RouteDevice, tunnel: u32) -> u32 {
    match link {
        RouteDevice::Index(number) => number,
        RouteDevice::VxlanDevice => tunnel,
    }
}

/// Builds a neighbour entry (IP to MAC) or, with the `Bridge` family, an FDB entry (MAC to node IP).
fn neighbour(family: AddressFamily, link: u32, mac: MacAddress, address: IpAddr) -> NeighbourMessage {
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
        protocol: MESH_PROTOCOL,
        scope: RouteScope::Universe,
        kind: RouteType::Unicast,
        // `onlink` treats the gateway as directly reachable, whatever the interface's own subnet is.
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

/// Builds a route lookup request for an address.
pub(super) fn route_lookup(address: IpAddr) -> Message {
    let mut message = RouteMessage::default();
    (message.header.address_family, message.header.destination_prefix_length) =
        (address.into(), IpNet::from(address).prefix_len());
    message.attributes = vec![RouteAttribute::Destination(address.into())];
    Message::GetRoute(message)
}

/// Derives from the reply to a route lookup whether an address is local, on-link, behind a gateway or unreachable.
pub(super) fn parse_reachability(route: &RouteMessage) -> NodeIpReachability {
    let (link, via) = (link_of(route), gateway_of(route));
    match (route.header.kind, link, via) {
        (RouteType::Local, ..) => NodeIpReachability::Local,
        (RouteType::Unicast, Some(link), None) => NodeIpReachability::OnLink(link),
        (RouteType::Unicast, ..) => NodeIpReachability::ViaGateway,
        _ => NodeIpReachability::Unreachable,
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

/// Returns a main-table route's destination, and whether it is a mesh route.
pub(super) fn route_destination(route: &RouteMessage) -> Option<(IpNet, bool)> {
    let header = &route.header;
    let to = crate::network::link::destination(route)?;
    (header.table == RouteHeader::RT_TABLE_MAIN).then_some((to, header.protocol == MESH_PROTOCOL))
}

/// Parses a netlink route message into its pod CIDR, gateway and interface, or returns `None` if the mesh did
/// not create the route.
pub(super) fn route_entry(route: &RouteMessage, tunnel: Option<u32>) -> Option<ForwardingEntry> {
    let (to, _) = route_destination(route).filter(|(_, ours)| *ours)?;
    let (via, link) = (gateway_of(route)?, link_of(route)?);
    let link = if Some(link) == tunnel { RouteDevice::VxlanDevice } else { RouteDevice::Index(link) };
    Some(ForwardingEntry::Route { to, via, link })
}

/// Builds a request to dump the neighbour table or, with the `Bridge` family, the FDB.
pub(super) fn dump_neighbours(family: AddressFamily) -> Message {
    let mut message = NeighbourMessage::default();
    message.header.family = family;
    Message::GetNeighbour(message)
}

/// Parses a netlink neighbour message into a neighbour or FDB entry, or returns `None` if it does not belong
/// to the VXLAN interface.
pub(super) fn neighbour_entry(neighbour: &NeighbourMessage, tunnel: u32) -> Option<ForwardingEntry> {
    let header = &neighbour.header;
    let mac = neighbour.attributes.iter().find_map(|attribute| match attribute {
        NeighbourAttribute::LinkLayerAddress(bytes) => Some(MacAddress(bytes.as_slice().try_into().ok()?)),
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
        Bridge => Some(ForwardingEntry::Fdb { mac, to: address }),
        Inet | Inet6 if header.state == NeighbourState::Permanent => {
            Some(ForwardingEntry::Neighbour { end: address, mac })
        }
        _ => None,
    }
}

/// Builds the message that creates the VXLAN interface.
pub(super) fn new_tunnel(name: &str, tunnel: &VxlanDevice) -> Message {
    let mut link = LinkMessage::default();
    let data = vec![
        InfoVxlan::Id(tunnel.vni),
        match tunnel.underlay_ip {
            IpAddr::V4(outer) => InfoVxlan::Local(outer),
            IpAddr::V6(outer) => InfoVxlan::Local6(outer),
        },
        InfoVxlan::Port(tunnel.port),
        // Disable MAC learning: endpoints come from Node objects, not from incoming packets.
        InfoVxlan::Learning(false),
    ];
    link.attributes = vec![
        LinkAttribute::IfName(name.to_owned()),
        LinkAttribute::Mtu(tunnel.mtu),
        LinkAttribute::Address(MacAddress::from_ip(tunnel.overlay_ip).0.to_vec()),
        LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Vxlan), LinkInfo::Data(InfoData::Vxlan(data))]),
    ];
    Message::NewLink(link)
}

/// Builds the messages that assign an interface's address and bring it up.
pub(super) fn address_and_link_up(index: u32, address: IpAddr) -> Vec<(u16, Message)> {
    let message = crate::network::link::address(index, address);
    let mut link = LinkMessage::default();
    (link.header.index, link.header.flags, link.header.change_mask) = (index, LinkFlags::Up, LinkFlags::Up);
    vec![(NLM_F_CREATE | NLM_F_EXCL, Message::NewAddress(message)), (0, Message::SetLink(link))]
}

/// Builds a link message that identifies an interface by index.
pub(super) fn link(index: u32) -> LinkMessage {
    let mut link = LinkMessage::default();
    link.header.index = index;
    link
}

/// Returns the address and interface index in an address message, ignoring IPv6 link-local addresses.
pub(super) fn address_of(message: &AddressMessage) -> Option<(IpAddr, u32)> {
    message.attributes.iter().find_map(|attribute| match *attribute {
        AddressAttribute::Local(address @ IpAddr::V4(_)) => Some((address, message.header.index)),
        AddressAttribute::Address(IpAddr::V6(address)) if !address.is_unicast_link_local() => {
            Some((address.into(), message.header.index))
        }
        _ => None,
    })
}

/// Returns an interface's MTU.
pub(super) fn mtu_of(link: &LinkMessage) -> Option<u32> {
    link.attributes.iter().find_map(|attribute| match attribute {
        LinkAttribute::Mtu(mtu) => Some(*mtu),
        _ => None,
    })
}

/// Parses a VXLAN interface's settings, or returns `None` for another link type. An interface that is down or
/// only partly configured gets an unspecified IP, so it never matches the desired state.
pub(super) fn parse_vxlan(link: &LinkMessage, inner: Option<IpAddr>) -> Option<VxlanDevice> {
    let mut found = VxlanDevice {
        vni: 0,
        port: 0,
        underlay_ip: UNSPECIFIED_IP,
        overlay_ip: UNSPECIFIED_IP,
        mtu: mtu_of(link).unwrap_or_default(),
    };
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
            InfoVxlan::Local(outer) => found.underlay_ip = (*outer).into(),
            InfoVxlan::Local6(outer) => found.underlay_ip = (*outer).into(),
            _ => {}
        }
    }
    let has = |inner: &IpAddr| {
        link.attributes.contains(&LinkAttribute::Address(MacAddress::from_ip(*inner).0.to_vec()))
    };
    if link.header.flags.contains(LinkFlags::Up) {
        found.overlay_ip = inner.filter(has).unwrap_or(UNSPECIFIED_IP);
    }
    Some(found)
}
