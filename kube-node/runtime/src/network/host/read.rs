//! Builds a [`HostNetwork`] from netlink dumps of addresses and routes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;

use ipnet::IpNet;
use kube_node_host::resolv;
use kube_node_seam::{Error, Result};
use netlink_packet_core::NLM_F_DUMP;
use netlink_packet_route::RouteNetlinkMessage as Message;
use netlink_packet_route::address::{AddressAttribute, AddressMessage, AddressScope};
use netlink_packet_route::route::{RouteAttribute, RouteMessage, RouteProtocol, RouteType};

use super::{
    HostNetwork, LoopbackFallbacks, MIN_PREFIX_LEN, Network, POD_INTERFACE_PREFIXES, starts_with_any,
};
use crate::network::MESH_ROUTES;
use crate::network::link::ip;
use crate::network::netlink::{NetlinkSubsystem, NetnsSocket};

impl HostNetwork {
    /// Reads the networks of the calling thread's namespace and the host's DNS servers. Blocks for about a
    /// millisecond.
    ///
    /// # Errors
    /// Fails if the netlink query fails.
    pub fn read() -> Result<Self> {
        let mut host = Self::read_in(None)?;
        host.networks.extend(resolv::remote_servers().into_iter().map(Network::Resolver));
        Ok(host)
    }

    /// Reads the addresses and routes of a network namespace.
    pub(in crate::network) fn read_in(netns: Option<&Path>) -> Result<Self> {
        let socket = NetnsSocket::open(netns, NetlinkSubsystem::Routing)
            .map_err(Error::io("open a routing socket"))?;
        let mut reader = HostNetworkReader { socket: &socket, names: BTreeMap::new(), host: Self::default() };
        let requests =
            [Message::GetAddress(AddressMessage::default()), Message::GetRoute(RouteMessage::default())];
        for request in requests {
            let result = socket.query(NLM_F_DUMP, request, |reply| {
                let network = match reply {
                    Message::NewAddress(address) => reader.read_address(&address),
                    Message::NewRoute(route) => reader.read_route(&route),
                    _ => None,
                };
                if let Some(network) = network {
                    reader.host.networks.push(network);
                }
            });
            result.map_err(Error::io("list addresses and routes"))?;
        }
        Ok(reader.host)
    }
}

/// Returns the addresses of all interfaces, including those that a [`HostNetwork`] leaves out.
pub(in crate::network) fn all_addresses() -> std::io::Result<BTreeSet<IpAddr>> {
    let socket = NetnsSocket::open(None, NetlinkSubsystem::Routing)?;
    let mut addresses = BTreeSet::new();
    socket.query(NLM_F_DUMP, Message::GetAddress(AddressMessage::default()), |reply| {
        if let Message::NewAddress(message) = reply
            && let Some(address) = own_address(&message)
        {
            addresses.insert(address);
        }
    })?;
    Ok(addresses)
}

struct HostNetworkReader<'a> {
    socket: &'a NetnsSocket,
    names: BTreeMap<u32, Option<String>>,
    host: HostNetwork,
}

impl HostNetworkReader<'_> {
    /// Returns an interface's name, or `None` for a pod interface.
    fn interface_name(&mut self, index: u32) -> Option<String> {
        let name = self.names.entry(index).or_insert_with(|| {
            self.socket.interface_name(index).filter(|name| !starts_with_any(name, &POD_INTERFACE_PREFIXES))
        });
        name.clone()
    }

    fn read_address(&mut self, message: &AddressMessage) -> Option<Network> {
        let address = own_address(message)?;
        if !is_routable(address)
            || message.header.scope != AddressScope::Universe
            || address == LoopbackFallbacks::ADDRESS
        {
            return None;
        }
        let address = IpNet::new(address, message.header.prefix_len).ok()?;
        Some(Network::Address(address, self.interface_name(message.header.index)?))
    }

    /// Returns the network of a route. A default route has none, and is only noted.
    fn read_route(&mut self, message: &RouteMessage) -> Option<Network> {
        let header = &message.header;
        let is_ours =
            matches!(header.protocol, RouteProtocol::Other(MESH_ROUTES | LoopbackFallbacks::ROUTE_PROTOCOL));
        if header.kind != RouteType::Unicast || is_ours {
            return None;
        }

        let mut to = None;
        let mut via = None;
        for attribute in &message.attributes {
            match attribute {
                RouteAttribute::Destination(address) => to = ip(address),
                RouteAttribute::Gateway(address) => via = ip(address),
                // A route to pods is the cluster's own.
                RouteAttribute::Oif(index) if self.interface_name(*index).is_none() => return None,
                _ => {}
            }
        }

        if header.destination_prefix_length < MIN_PREFIX_LEN {
            self.host.has_default_route |= header.address_family == netlink_packet_route::AddressFamily::Inet;
            return None;
        }
        let to = IpNet::new(to.filter(|to| is_routable(*to))?, header.destination_prefix_length).ok()?;
        Some(Network::Route(to, via))
    }
}

/// Returns the host's address. On a point-to-point link, the attribute `Address` is the peer's.
fn own_address(message: &AddressMessage) -> Option<IpAddr> {
    let mut own = None;
    for attribute in &message.attributes {
        match attribute {
            AddressAttribute::Local(address) => return Some(*address),
            AddressAttribute::Address(address) => own = Some(*address),
            _ => {}
        }
    }
    own
}

fn is_routable(address: IpAddr) -> bool {
    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    !(is_link_local || address.is_loopback() || address.is_multicast())
}
