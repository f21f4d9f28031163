//! Deletes the conntrack entries that a change of host ports has made stale.
//!
//! NAT rules see only the first packet of a flow. A UDP or SCTP client that keeps its source port would reach the
//! previous pod, or no pod, for as long as it keeps sending. A TCP client reconnects from a new port.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};

use kube_netproxy_netlink::conntrack::Flow;
use kube_node_seam::{Error, PortMapping, Protocol, Result};
use netlink_packet_core::NLM_F_DUMP;
use netlink_packet_route::RouteNetlinkMessage as Message;
use netlink_packet_route::address::{AddressAttribute, AddressMessage};

use crate::network::filter::{DesiredNftTable, protocol_number};
use crate::network::link::HostNetns;
use crate::network::netlink::{NetlinkSubsystem, NetnsSocket};
use crate::network::nft;

/// Deletes the stale flows to the host ports that differ between two versions of the table. `before` is `None`
/// if it is unknown.
pub(super) fn delete_stale(
    host: &HostNetns,
    before: Option<&DesiredNftTable>,
    now: &DesiredNftTable,
) -> Result<()> {
    let change =
        HostPortChange::between(before.map_or(&[][..], |before| &before.host_ports), &now.host_ports);
    if change.ports.is_empty() {
        return Ok(());
    }
    let local = local_addresses(host).map_err(Error::io("list this machine's addresses"))?;
    let is_local = |address: IpAddr| address.is_loopback() || local.contains(&address);
    host.netfilter_socket()?
        .delete_flows(nft::protocol_family(now.family), |flow| {
            change.is_stale(flow) && is_local(flow.destination.ip())
        })
        .map_err(Error::io("delete conntrack entries"))
}

fn local_addresses(host: &HostNetns) -> io::Result<BTreeSet<IpAddr>> {
    let socket = NetnsSocket::open(host.netns.as_deref(), NetlinkSubsystem::Routing)?;
    let mut found = BTreeSet::new();
    socket.query(NLM_F_DUMP, Message::GetAddress(AddressMessage::default()), |reply| {
        let Message::NewAddress(message) = reply else { return };
        found.extend(message.attributes.iter().filter_map(|attribute| match attribute {
            AddressAttribute::Local(address) | AddressAttribute::Address(address) => Some(*address),
            _ => None,
        }));
    })?;
    Ok(found)
}

struct HostPortChange<'a> {
    /// The UDP and SCTP host ports that were added or removed.
    ports: BTreeSet<HostPort>,
    /// The mappings after the change, each with its pod IP.
    current: &'a [(IpAddr, PortMapping)],
}

impl<'a> HostPortChange<'a> {
    fn between(before: &[(IpAddr, PortMapping)], current: &'a [(IpAddr, PortMapping)]) -> Self {
        let added = current.iter().filter(|mapping| !before.contains(mapping));
        let removed = before.iter().filter(|mapping| !current.contains(mapping));
        let changed = added.chain(removed).filter(|(_, port)| port.protocol != Protocol::Tcp);
        Self { ports: changed.map(|(_, port)| HostPort::of(port)).collect(), current }
    }

    /// Returns whether a flow to an address of this host ends anywhere but at the pod that has its port now.
    fn is_stale(&self, flow: &Flow) -> bool {
        let port = HostPort { protocol: flow.protocol, number: flow.destination.port() };
        if !self.ports.contains(&port) {
            return false;
        }
        !self.current.iter().any(|(pod, mapping)| {
            HostPort::of(mapping) == port && flow.backend == SocketAddr::new(*pod, mapping.container_port)
        })
    }
}

/// A port of the host, as conntrack identifies it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct HostPort {
    /// The IP protocol number.
    protocol: u8,
    number: u16,
}

impl HostPort {
    fn of(mapping: &PortMapping) -> Self {
        Self { protocol: protocol_number(mapping.protocol), number: mapping.host_port }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_flows_of_changed_udp_and_sctp_host_ports_are_stale() {
        let mapping = |pod: u8, protocol, host_port| {
            (
                IpAddr::from([10, 1, 0, pod]),
                PortMapping { protocol, container_port: 9, host_port, host_ip: None },
            )
        };
        let of_pod =
            |pod| [Protocol::Udp, Protocol::Sctp, Protocol::Tcp].map(|protocol| mapping(pod, protocol, 53));
        let unchanged = [mapping(7, Protocol::Udp, 54)];
        let [before, current] = [2, 3].map(|pod| [&of_pod(pod)[..], &unchanged[..]].concat());
        let change = HostPortChange::between(&before, &current);
        for (protocol, port, backend, expected) in [
            (17, 53, "10.1.0.2:9", true),
            (132, 53, "10.1.0.2:9", true),
            (17, 53, "192.0.2.10:53", true),
            (17, 53, "10.1.0.3:9", false),
            (6, 53, "10.1.0.2:9", false),
            (17, 54, "192.0.2.10:54", false),
        ] {
            let flow = Flow {
                protocol,
                destination: ([192, 0, 2, 10], port).into(),
                backend: backend.parse().unwrap(),
            };
            assert_eq!(change.is_stale(&flow), expected, "{flow:?}");
        }
    }
}
