//! The host's side of the network as it has to be, whatever became of it.

use std::collections::BTreeSet;

use ipnet::IpNet;
use kube_node_seam::{Error, Result};
use netlink_packet_core::NLM_F_DUMP;
use netlink_packet_route::RouteNetlinkMessage as Message;
use netlink_packet_route::route::{RouteAttribute, RouteHeader, RouteMessage, RouteScope, RouteType};
use rustix::io::Errno;

use super::{CREATE, Host, REPLACE, address, destination, neighbour, route, up};
use crate::network::family::{Family, folded};
use crate::network::host::{HostNetwork, Network};
use crate::network::lease::Leased;
use crate::network::netlink::Socket;

/// The host's end of a pod's veth pair.
#[derive(Clone, Debug)]
pub(in crate::network) struct HostEnd {
    pub(in crate::network) interface: String,
    /// The pod's addresses, IPv4 first.
    pub(in crate::network) addresses: Vec<Leased>,
    /// Whether the pod has host ports.
    pub(in crate::network) has_ports: bool,
}

impl HostEnd {
    /// The pod's hardware address, made of its first address as the reference plugins do.
    pub(super) fn pod_mac(&self) -> [u8; 6] {
        let [a, b, c, d] = self.addresses.first().map(|first| folded(first.address)).unwrap_or_default();
        [0x0a, 0x58, a, b, c, d]
    }

    pub(super) fn has(&self, family: Family) -> bool {
        self.addresses.iter().any(|leased| family.has(leased.address))
    }

    pub(super) fn messages(&self, index: u32) -> Vec<(u16, Message)> {
        let mut messages = vec![(0, up(index))];
        for Leased { address: pod, gateway } in self.addresses.iter().copied() {
            let mut route = route(pod.into(), RouteType::Unicast, RouteScope::Link);
            route.attributes.extend([RouteAttribute::Oif(index), RouteAttribute::PrefSource(gateway.into())]);
            messages.extend([
                (CREATE, Message::NewAddress(address(index, gateway))),
                // Not replaced: another pod's address stays that pod's, whatever the leases say.
                (CREATE, Message::NewRoute(route)),
                (REPLACE, neighbour(index, pod, self.pod_mac())),
            ]);
        }
        messages
    }
}

impl Host {
    /// Switches forwarding on and adds the routes that are missing.
    pub(in crate::network) fn restore(&self, ranges: &[IpNet], ends: &[HostEnd]) -> Result<()> {
        ranges.iter().try_for_each(|range| self.start_forwarding(Family::of(range.addr())))?;
        let socket = self.routes()?;
        let (unreachable, routed) = destinations(&socket).map_err(Error::io("list routes"))?;
        self.close_ranges(&socket, ranges, &unreachable)?;
        for end in ends {
            let failed = || Error::io(format!("restore {}", end.interface));
            let is_routed = end.addresses.iter().all(|leased| routed.contains(&leased.address.into()));
            if is_routed && !end.has_ports {
                continue;
            }
            let Some(index) = socket.index(&end.interface).map_err(failed())? else { continue };
            self.tune(end)?;
            for message in end.messages(index).into_iter().filter(|_| !is_routed) {
                socket.execute_unless(message, &[Errno::EXIST, Errno::NODEV]).map_err(failed())?;
            }
        }
        Ok(())
    }

    /// Makes the unused addresses of the ranges unreachable, so that packets to pods that are gone do not leave by the default route. A range that
    /// has come to overlap a network of the machine stays open: the neighbours there come first.
    fn close_ranges(&self, socket: &Socket, ranges: &[IpNet], closed: &BTreeSet<IpNet>) -> Result<()> {
        let host = HostNetwork::read_in(self.netns.as_deref())?;
        for range in ranges.iter().copied() {
            let is_lan =
                |network: &Network| matches!(network, Network::Address(..)) && network.overlaps(range);
            let unreachable = Message::NewRoute(route(range, RouteType::Unreachable, RouteScope::Universe));
            match (host.networks.iter().any(is_lan), closed.contains(&range)) {
                (true, true) => self.forget(range)?,
                (false, false) => socket
                    .execute_unless((CREATE, unreachable), &[Errno::EXIST])
                    .map_err(Error::io("add the pod CIDR's route"))?,
                _ => {}
            }
        }
        Ok(())
    }

    /// The kernel parameters of a host end.
    pub(super) fn tune(&self, end: &HostEnd) -> Result<()> {
        for name in ["accept_ra", "disable_ipv6"].into_iter().filter(|_| end.has(Family::V6)) {
            self.ensure_sysctl(&format!("net/ipv6/conf/{}/{name}", end.interface), "0")?;
        }
        let parameter = |name| format!("net/ipv4/conf/{}/{name}", end.interface);
        // A packet that leaves where it came in (a pod's own Service) is meant to; telling the pod about a shorter way would be wrong.
        self.ensure_sysctl(&parameter("send_redirects"), "0")?;
        // A connection to a host port at 127.0.0.1 has that source until it is masqueraded. The table keeps the pod from the host's loopback.
        if end.has_ports && end.has(Family::V4) {
            self.ensure_sysctl(&parameter("route_localnet"), "1")
        } else {
            Ok(())
        }
    }
}

/// The destinations of the main table: the unreachable ones, and the others.
fn destinations(socket: &Socket) -> std::io::Result<(BTreeSet<IpNet>, BTreeSet<IpNet>)> {
    let (mut unreachable, mut routed) = (BTreeSet::new(), BTreeSet::new());
    socket.ask(NLM_F_DUMP, Message::GetRoute(RouteMessage::default()), |answer| match answer {
        Message::NewRoute(route) if route.header.table == RouteHeader::RT_TABLE_MAIN => {
            let is_unreachable = route.header.kind == RouteType::Unreachable;
            if is_unreachable { &mut unreachable } else { &mut routed }.extend(destination(&route));
        }
        _ => {}
    })?;
    Ok((unreachable, routed))
}
