//! Restores the host side of the pod network after external changes.

use std::collections::BTreeSet;

use ipnet::IpNet;
use kube_node_seam::{Error, Result};
use netlink_packet_core::NLM_F_DUMP;
use netlink_packet_route::RouteNetlinkMessage as Message;
use netlink_packet_route::route::{RouteAttribute, RouteHeader, RouteMessage, RouteScope, RouteType};
use rustix::io::Errno;

use super::{HostNetns, address, destination, neighbour, route, set_link_up};
use crate::network::family::{IpFamily, fold_to_mac_suffix};
use crate::network::host::{HostNetwork, Network};
use crate::network::lease::LeasedAddress;
use crate::network::netlink::{NetlinkRequest, NetnsSocket};

/// The host side of a pod's veth pair.
#[derive(Clone, Debug)]
pub(in crate::network) struct HostVeth {
    pub(in crate::network) interface: String,
    /// The pod IPs, IPv4 first.
    pub(in crate::network) addresses: Vec<LeasedAddress>,
    /// Whether the pod has host ports.
    pub(in crate::network) has_host_ports: bool,
}

impl HostVeth {
    /// Derives the pod's MAC address from its first IP, as the reference CNI plugins do.
    pub(super) fn pod_mac(&self) -> [u8; 6] {
        let [a, b, c, d] =
            self.addresses.first().map(|first| fold_to_mac_suffix(first.address)).unwrap_or_default();
        [0x0a, 0x58, a, b, c, d]
    }

    pub(super) fn has_family(&self, family: IpFamily) -> bool {
        self.addresses.iter().any(|leased| family.matches(leased.address))
    }

    pub(super) fn messages(&self, index: u32) -> Vec<NetlinkRequest> {
        let mut messages = vec![NetlinkRequest::new(set_link_up(index))];
        for LeasedAddress { address: pod, gateway } in self.addresses.iter().copied() {
            let mut route = route(pod.into(), RouteType::Unicast, RouteScope::Link);
            route.attributes.extend([RouteAttribute::Oif(index), RouteAttribute::PrefSource(gateway.into())]);
            messages.extend([
                NetlinkRequest::create(Message::NewAddress(address(index, gateway))),
                // Never replace an existing route to a pod IP: an IP that is routed to another pod stays with
                // that pod, whatever the IP lease files say.
                NetlinkRequest::create(Message::NewRoute(route)),
                NetlinkRequest::replace(neighbour(index, pod, self.pod_mac())),
            ]);
        }
        messages
    }
}

impl HostNetns {
    /// Enables IP forwarding and adds any missing routes.
    pub(in crate::network) fn restore(&self, ranges: &[IpNet], veths: &[HostVeth]) -> Result<()> {
        for range in ranges {
            self.enable_forwarding(IpFamily::from_address(range.addr()))?;
        }

        let socket = self.route_socket()?;
        let Destinations { unreachable, routed } = destinations(&socket).map_err(Error::io("list routes"))?;
        self.sync_unreachable_routes(&socket, ranges, &unreachable)?;

        for veth in veths {
            // Host ports also need a sysctl, which can be reset while the routes stay.
            let is_routed = veth.addresses.iter().all(|leased| routed.contains(&leased.address.into()));
            if is_routed && !veth.has_host_ports {
                continue;
            }

            let failed = || Error::io(format!("restore {}", veth.interface));
            let Some(index) = socket.interface_index(&veth.interface).map_err(failed())? else { continue };
            self.set_veth_sysctls(veth)?;
            if !is_routed {
                for message in veth.messages(index) {
                    socket.execute_ignoring(message, &[Errno::EXIST, Errno::NODEV]).map_err(failed())?;
                }
            }
        }
        Ok(())
    }

    /// Adds an `unreachable` route for each pod CIDR, so that packets to deleted pods do not leave by the
    /// default route. A CIDR that overlaps a host network gets none, so that the neighbours on that network
    /// stay reachable.
    fn sync_unreachable_routes(
        &self,
        socket: &NetnsSocket,
        ranges: &[IpNet],
        unreachable_cidrs: &BTreeSet<IpNet>,
    ) -> Result<()> {
        let host = HostNetwork::read_in(self.netns.as_deref())?;
        for range in ranges.iter().copied() {
            let overlaps_lan = host
                .networks
                .iter()
                .any(|network| matches!(network, Network::Address(..)) && network.overlaps(range));
            let has_route = unreachable_cidrs.contains(&range);
            if overlaps_lan && has_route {
                self.remove_unreachable_route(range)?;
            } else if !overlaps_lan && !has_route {
                let unreachable =
                    Message::NewRoute(route(range, RouteType::Unreachable, RouteScope::Universe));
                socket
                    .execute_ignoring(NetlinkRequest::create(unreachable), &[Errno::EXIST])
                    .map_err(Error::io("add the pod CIDR's route"))?;
            }
        }
        Ok(())
    }

    /// Sets the sysctls of a host-side veth.
    pub(super) fn set_veth_sysctls(&self, veth: &HostVeth) -> Result<()> {
        let interface = &veth.interface;
        if veth.has_family(IpFamily::V6) {
            self.ensure_sysctl(&format!("net/ipv6/conf/{interface}/accept_ra"), "0")?;
            self.ensure_sysctl(&format!("net/ipv6/conf/{interface}/disable_ipv6"), "0")?;
        }
        // Hairpin traffic (a pod reaching itself through a Service) leaves by the interface it came in on, so
        // an ICMP redirect would be wrong.
        self.ensure_sysctl(&format!("net/ipv4/conf/{interface}/send_redirects"), "0")?;
        // Enable `route_localnet`, because a connection to a host port on 127.0.0.1 keeps that source address
        // until it is masqueraded. The nftables rules keep the pod away from the host's loopback.
        if veth.has_host_ports && veth.has_family(IpFamily::V4) {
            self.ensure_sysctl(&format!("net/ipv4/conf/{interface}/route_localnet"), "1")?;
        }
        Ok(())
    }
}

/// The destinations of the main routing table.
#[derive(Default)]
struct Destinations {
    unreachable: BTreeSet<IpNet>,
    routed: BTreeSet<IpNet>,
}

fn destinations(socket: &NetnsSocket) -> std::io::Result<Destinations> {
    let mut found = Destinations::default();
    socket.query(NLM_F_DUMP, Message::GetRoute(RouteMessage::default()), |reply| {
        if let Message::NewRoute(route) = reply
            && route.header.table == RouteHeader::RT_TABLE_MAIN
            && let Some(to) = destination(&route)
        {
            if route.header.kind == RouteType::Unreachable {
                found.unreachable.insert(to);
            } else {
                found.routed.insert(to);
            }
        }
    })?;
    Ok(found)
}
