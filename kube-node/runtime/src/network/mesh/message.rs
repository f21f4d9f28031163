//! Builds and parses the netlink messages for routes, neighbours, FDB entries and the tunnel interface.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use kube_netproxy_netlink::attribute::parse_address;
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

use super::entry::{
    ForwardingEntry, ForwardingEntryChange, MacAddress, RouteDevice, TunnelDevice, VxlanDevice,
};
use super::plan::NodeIpReachability;
use crate::network::link::{self, LOOPBACK};
use crate::network::netlink::NetlinkRequest;

/// The route protocol that identifies mesh routes, a number that no routing daemon uses.
const MESH_PROTOCOL: RouteProtocol = RouteProtocol::Other(crate::network::MESH_ROUTES);

/// `RT_TABLE_LOCAL`.
const LOCAL_TABLE: u8 = 255;

const UNSPECIFIED_IP: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// Returns the request that adds, replaces or removes a route, neighbour entry or FDB entry.
/// `tunnel` is the tunnel interface's index.
pub(super) fn for_change(step: ForwardingEntryChange, tunnel: u32) -> NetlinkRequest {
    let message = change_message(step, tunnel);
    match step {
        ForwardingEntryChange::Remove(_) => NetlinkRequest::new(message),
        // Never overwrite a route that the mesh did not create.
        ForwardingEntryChange::Add(entry) if entry.pod_cidr().is_some() => NetlinkRequest::create(message),
        // A CNI plugin's bridge has a broadcast route for the same address, which this one precedes.
        ForwardingEntryChange::Add(ForwardingEntry::LocalRoute { .. }) => {
            NetlinkRequest::create_non_exclusive(message)
        }
        ForwardingEntryChange::Add(_) | ForwardingEntryChange::Replace(_) => NetlinkRequest::replace(message),
    }
}

fn change_message(step: ForwardingEntryChange, tunnel: u32) -> Message {
    let (entry, is_removal) = match step {
        ForwardingEntryChange::Add(entry) | ForwardingEntryChange::Replace(entry) => (entry, false),
        ForwardingEntryChange::Remove(entry) => (entry, true),
    };
    let for_neighbour = if is_removal { Message::DelNeighbour } else { Message::NewNeighbour };
    let for_route = if is_removal { Message::DelRoute } else { Message::NewRoute };

    match entry {
        ForwardingEntry::Neighbour { end, mac } => for_neighbour(neighbour(end.into(), tunnel, mac, end)),
        ForwardingEntry::Fdb { mac, to } => for_neighbour(neighbour(Bridge, tunnel, mac, to)),
        ForwardingEntry::TunnelRoute { to } => {
            for_route(route(to, RouteType::Unicast, RouteScope::Link, tunnel))
        }
        ForwardingEntry::LocalRoute { to } => for_route(local_route(to)),
        ForwardingEntry::Route { to, via, link, source } => {
            for_route(gateway_route(to, via, interface_index(link, tunnel), source))
        }
    }
}

fn interface_index(link: RouteDevice, tunnel: u32) -> u32 {
    match link {
        RouteDevice::Index(number) => number,
        RouteDevice::Tunnel => tunnel,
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

fn route(to: IpNet, kind: RouteType, scope: RouteScope, interface: u32) -> RouteMessage {
    let mut message = link::route(to, kind, scope);
    message.header.protocol = MESH_PROTOCOL;
    message.attributes.push(RouteAttribute::Oif(interface));
    message
}

fn gateway_route(to: IpNet, via: IpAddr, interface: u32, source: Option<IpAddr>) -> RouteMessage {
    let mut message = route(to, RouteType::Unicast, RouteScope::Universe, interface);
    // `onlink` treats the gateway as directly reachable, whatever the interface's own subnet is.
    message.header.flags = RouteFlags::OnLink;
    message.attributes.push(RouteAttribute::Gateway(via.into()));
    if let Some(source) = source {
        message.attributes.push(RouteAttribute::PrefSource(source.into()));
    }
    message
}

fn local_route(to: IpNet) -> RouteMessage {
    let mut message = route(to, RouteType::Local, RouteScope::Host, LOOPBACK);
    message.header.table = LOCAL_TABLE;
    message
}

/// Builds a route lookup request for an address.
pub(super) fn route_lookup(address: IpAddr) -> Message {
    let mut message = RouteMessage::default();
    message.header.address_family = address.into();
    message.header.destination_prefix_length = IpNet::from(address).prefix_len();
    message.attributes = vec![RouteAttribute::Destination(address.into())];
    Message::GetRoute(message)
}

/// Derives from the reply to a route lookup whether an address is local, on-link, behind a gateway or unreachable.
pub(super) fn parse_reachability(route: &RouteMessage) -> NodeIpReachability {
    let link = link_of(route);
    let via = gateway_of(route);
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
        RouteAttribute::Gateway(via) => link::ip(via),
        _ => None,
    })
}

fn source_of(route: &RouteMessage) -> Option<IpAddr> {
    route.attributes.iter().find_map(|attribute| match attribute {
        RouteAttribute::PrefSource(source) => link::ip(source),
        _ => None,
    })
}

/// Returns the destination of a route in the main table that the mesh did not create.
pub(super) fn foreign_destination(route: &RouteMessage) -> Option<IpNet> {
    if route.header.table != RouteHeader::RT_TABLE_MAIN || route.header.protocol == MESH_PROTOCOL {
        return None;
    }
    link::destination(route)
}

/// Parses a netlink route message into its pod CIDR, gateway and interface, or returns `None` if the mesh did
/// not create the route.
pub(super) fn route_entry(route: &RouteMessage, tunnel: Option<u32>) -> Option<ForwardingEntry> {
    if route.header.protocol != MESH_PROTOCOL {
        return None;
    }
    let to = link::destination(route)?;
    let index = link_of(route)?;
    let link = if Some(index) == tunnel { RouteDevice::Tunnel } else { RouteDevice::Index(index) };
    match (route.header.table, gateway_of(route), link) {
        (LOCAL_TABLE, ..) => Some(ForwardingEntry::LocalRoute { to }),
        (RouteHeader::RT_TABLE_MAIN, Some(via), _) => {
            Some(ForwardingEntry::Route { to, via, link, source: source_of(route) })
        }
        (RouteHeader::RT_TABLE_MAIN, None, RouteDevice::Tunnel) => Some(ForwardingEntry::TunnelRoute { to }),
        _ => None,
    }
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
    if header.ifindex != tunnel {
        return None;
    }

    let mac = neighbour.attributes.iter().find_map(|attribute| match attribute {
        NeighbourAttribute::LinkLayerAddress(bytes) => Some(MacAddress(bytes.as_slice().try_into().ok()?)),
        _ => None,
    })?;
    let address = neighbour.attributes.iter().find_map(|attribute| match attribute {
        NeighbourAttribute::Destination(NeighbourAddress::Inet(address)) => Some(IpAddr::V4(*address)),
        NeighbourAttribute::Destination(NeighbourAddress::Inet6(address)) => Some(IpAddr::V6(*address)),
        NeighbourAttribute::Destination(NeighbourAddress::Other(bytes)) => parse_address(bytes),
        _ => None,
    })?;
    match header.family {
        Bridge => Some(ForwardingEntry::Fdb { mac, to: address }),
        Inet | Inet6 if header.state == NeighbourState::Permanent => {
            Some(ForwardingEntry::Neighbour { end: address, mac })
        }
        _ => None,
    }
}

/// Builds the message that creates the tunnel interface.
pub(super) fn new_tunnel(name: &str, tunnel: &TunnelDevice) -> Message {
    let mut link = LinkMessage::default();
    link.attributes = match tunnel {
        TunnelDevice::Vxlan(vxlan) => vxlan_attributes(vxlan),
        TunnelDevice::WireGuard { mtu, .. } => {
            vec![LinkAttribute::Mtu(*mtu), LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Wireguard)])]
        }
    };
    link.attributes.push(LinkAttribute::IfName(name.to_owned()));
    Message::NewLink(link)
}

fn vxlan_attributes(tunnel: &VxlanDevice) -> Vec<LinkAttribute> {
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
    vec![
        LinkAttribute::Mtu(tunnel.mtu),
        LinkAttribute::Address(MacAddress::from_ip(tunnel.overlay_ip).0.to_vec()),
        LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Vxlan), LinkInfo::Data(InfoData::Vxlan(data))]),
    ]
}

/// Builds the messages that assign an interface's address and bring it up.
pub(super) fn address_and_link_up(index: u32, address: IpAddr) -> Vec<NetlinkRequest> {
    vec![
        NetlinkRequest::create(Message::NewAddress(link::address(index, address))),
        NetlinkRequest::new(link::set_link_up(index)),
    ]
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

/// Parses a tunnel interface's settings, or returns `None` for another link type. An interface that is down or
/// only partly configured gets an unspecified IP, so it never matches the desired state.
pub(super) fn parse_tunnel(link: &LinkMessage, address: Option<IpAddr>) -> Option<TunnelDevice> {
    let info = link.attributes.iter().find_map(|attribute| match attribute {
        LinkAttribute::LinkInfo(info) => Some(info),
        _ => None,
    })?;
    let overlay_ip = match address {
        Some(address) if link.header.flags.contains(LinkFlags::Up) => address,
        _ => UNSPECIFIED_IP,
    };
    let mtu = mtu_of(link).unwrap_or_default();
    if info.contains(&LinkInfo::Kind(InfoKind::Wireguard)) {
        return Some(TunnelDevice::WireGuard { overlay_ip, mtu });
    }
    if !info.contains(&LinkInfo::Kind(InfoKind::Vxlan)) {
        return None;
    }

    // The other nodes derive the MAC address from the IP, so an interface with another one gets no packets.
    let has_mac =
        link.attributes.contains(&LinkAttribute::Address(MacAddress::from_ip(overlay_ip).0.to_vec()));
    let overlay_ip = if has_mac { overlay_ip } else { UNSPECIFIED_IP };
    Some(TunnelDevice::Vxlan(parse_vxlan(info, overlay_ip, mtu)))
}

fn parse_vxlan(info: &[LinkInfo], overlay_ip: IpAddr, mtu: u32) -> VxlanDevice {
    let mut found = VxlanDevice { vni: 0, port: 0, underlay_ip: UNSPECIFIED_IP, overlay_ip, mtu };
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
    found
}
