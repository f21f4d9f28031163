//! Netlink operations on routes and the tunnel interface.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::path::Path;

use ipnet::IpNet;
use kube_node_seam::{Error, Result};
use netlink_packet_core::NLM_F_DUMP;
use netlink_packet_route::AddressFamily::Bridge;
use netlink_packet_route::RouteNetlinkMessage as Message;
use netlink_packet_route::address::AddressMessage;
use netlink_packet_route::link::{LinkFlags, LinkMessage};
use netlink_packet_route::route::RouteMessage;
use rustix::io::Errno;

use super::entry::{ForwardingEntry, ForwardingEntryChange, TunnelDevice};
use super::message;
use super::plan::NodeIpReachability;
use crate::network::family::IpFamily;
use crate::network::netlink::{NetlinkRequest, NetlinkSubsystem, NetnsSocket};

/// The result of looking up the tunnel interface by name.
#[derive(Debug)]
enum TunnelLookupResult {
    Missing,
    Tunnel(u32, TunnelDevice),
    /// An interface with that name exists but is not a tunnel.
    Foreign,
}

/// The result of applying one change.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ChangeOutcome {
    Applied,
    /// It was skipped, because a route to the same CIDR exists that the mesh did not create.
    ForeignRoute,
}

/// The forwarding state that the kernel has for the mesh.
#[derive(Debug)]
pub(super) struct KernelEntries {
    /// The mesh's own routes, neighbour entries and FDB entries.
    pub(super) entries: BTreeSet<ForwardingEntry>,
    /// The pod CIDRs that have a route, of any metric, that the mesh did not create.
    pub(super) foreign: BTreeSet<IpNet>,
}

/// A blocking rtnetlink client for one IP family.
#[derive(Debug)]
pub(super) struct RtnetlinkClient {
    socket: NetnsSocket,
    family: IpFamily,
}

impl RtnetlinkClient {
    pub(super) fn open(netns: Option<&Path>, family: IpFamily) -> Result<Self> {
        NetnsSocket::open(netns, NetlinkSubsystem::Routing)
            .map(|socket| Self { socket, family })
            .map_err(Error::io("open a routing socket"))
    }

    /// Looks up how the kernel routes to a node IP.
    pub(super) fn reachability(&self, to: IpAddr) -> NodeIpReachability {
        let mut reachability = NodeIpReachability::Unreachable;
        let result = self.socket.query(0, message::route_lookup(to), |reply| {
            if let Message::NewRoute(route) = reply {
                reachability = message::parse_reachability(&route);
            }
        });
        // The kernel answers with an error if it has no route.
        if let Err(error) = result {
            tracing::debug!(%to, %error, "failed to look up the route to a node, treating it as unreachable");
            return NodeIpReachability::Unreachable;
        }
        reachability
    }

    /// Returns whether an interface has the `NOARP` flag, as point-to-point links do.
    pub(super) fn is_noarp(&self, index: u32) -> bool {
        match self.link(index) {
            Ok(link) => link.is_some_and(|link| link.header.flags.contains(LinkFlags::NoArp)),
            Err(error) => {
                tracing::debug!(%error, "failed to read an interface's flags, assuming that it uses ARP");
                false
            }
        }
    }

    /// Lists this IP family's addresses with their interface indexes.
    fn addresses(&self) -> Result<Vec<(IpAddr, u32)>> {
        let mut request = AddressMessage::default();
        request.header.family = self.family.netlink();
        let mut found = Vec::new();
        let result = self.socket.query(NLM_F_DUMP, Message::GetAddress(request), |reply| {
            if let Message::NewAddress(message) = reply
                && let Some((address, index)) = message::address_of(&message)
                && self.family.matches(address)
            {
                found.push((address, index));
            }
        });
        result.map(|()| found).map_err(Error::io("list this machine's addresses"))
    }

    fn link(&self, index: u32) -> Result<Option<LinkMessage>> {
        self.socket.link(index).map_err(Error::io(format!("get interface {index}")))
    }

    /// Returns the index of the interface that has this address.
    pub(super) fn link_at(&self, address: IpAddr) -> Result<Option<u32>> {
        Ok(self.addresses()?.into_iter().find(|(candidate, _)| *candidate == address).map(|(_, index)| index))
    }

    /// Returns the MTU of the interface that has this address, or `None` if no interface or only loopback has it.
    pub(super) fn mtu_at(&self, address: IpAddr) -> Result<Option<u32>> {
        let Some(index) = self.link_at(address)? else { return Ok(None) };
        let link = self.link(index)?.filter(|link| !link.header.flags.contains(LinkFlags::Loopback));
        Ok(link.as_ref().and_then(message::mtu_of))
    }

    /// Looks up the interface called `name`.
    fn find_tunnel(&self, name: &str) -> Result<TunnelLookupResult> {
        let index = self.socket.interface_index(name).map_err(Error::io(format!("find {name}")))?;
        let Some(index) = index else { return Ok(TunnelLookupResult::Missing) };
        let inner =
            self.addresses()?.into_iter().find(|(_, link)| *link == index).map(|(address, _)| address);
        let tunnel = self.link(index)?.and_then(|link| message::parse_tunnel(&link, inner));
        Ok(tunnel.map_or(TunnelLookupResult::Foreign, |tunnel| TunnelLookupResult::Tunnel(index, tunnel)))
    }

    /// Returns the index of the tunnel interface called `name`, if there is one.
    pub(super) fn tunnel_index(&self, name: &str) -> Result<Option<u32>> {
        match self.find_tunnel(name)? {
            TunnelLookupResult::Tunnel(index, _) => Ok(Some(index)),
            TunnelLookupResult::Missing | TunnelLookupResult::Foreign => Ok(None),
        }
    }

    /// Creates, keeps, replaces or removes a tunnel interface, and returns its index if one is desired.
    pub(super) fn reconcile_tunnel(&self, name: &str, desired: Option<&TunnelDevice>) -> Result<Option<u32>> {
        match (self.find_tunnel(name)?, desired) {
            (TunnelLookupResult::Tunnel(index, found), Some(desired)) if found == *desired => {
                return Ok(Some(index));
            }
            (TunnelLookupResult::Tunnel(index, _), _) => self.delete_link(index)?,
            (TunnelLookupResult::Foreign, Some(_)) => {
                return Err(Error::Conflict(format!("interface {name} already exists and is not a tunnel")));
            }
            (TunnelLookupResult::Foreign, None) | (TunnelLookupResult::Missing, _) => {}
        }
        desired.map(|tunnel| self.create_tunnel(name, tunnel)).transpose()
    }

    /// Creates the tunnel interface and returns its index, rolling back on failure.
    fn create_tunnel(&self, name: &str, tunnel: &TunnelDevice) -> Result<u32> {
        let created = self.socket.execute(vec![NetlinkRequest::create(message::new_tunnel(name, tunnel))]);
        created.map_err(|error| match (error.kind(), tunnel) {
            (io::ErrorKind::AlreadyExists, TunnelDevice::Vxlan(tunnel)) => Error::Conflict(format!(
                "another interface already uses VNI {} on UDP port {}",
                tunnel.vni, tunnel.port
            )),
            _ => Error::io(format!("create the tunnel interface {name}"))(error),
        })?;
        let failed = |error| Error::io(format!("set up the tunnel interface {name}"))(error);
        let index = self
            .socket
            .interface_index(name)
            .map_err(failed)?
            .ok_or_else(|| Error::not_found("interface", name))?;
        let configured =
            self.socket.execute(message::address_and_link_up(index, tunnel.overlay_ip())).map_err(failed);
        if configured.is_err() {
            // Ignore cleanup errors and report the original error.
            let _ = self.delete_link(index);
        }
        configured.map(|()| index)
    }

    fn delete_link(&self, index: u32) -> Result<()> {
        let removed = self.socket.execute(vec![NetlinkRequest::new(Message::DelLink(message::link(index)))]);
        removed.map_err(Error::io(format!("remove interface {index}")))
    }

    /// Lists the mesh's own entries, and the foreign routes to the `desired` CIDRs.
    pub(super) fn list_entries(
        &self,
        tunnel: Option<u32>,
        desired: &BTreeSet<IpNet>,
    ) -> Result<KernelEntries> {
        let mut found = BTreeSet::new();
        let mut foreign = BTreeSet::new();
        let mut routes = RouteMessage::default();
        routes.header.address_family = self.family.netlink();
        let requests = [
            Message::GetRoute(routes),
            message::dump_neighbours(self.family.netlink()),
            message::dump_neighbours(Bridge),
        ];
        for request in requests {
            let result = self.socket.query(NLM_F_DUMP, request, |reply| match reply {
                // A kernel without IPv6 dumps the routes of other families instead.
                Message::NewRoute(route) if route.header.address_family == self.family.netlink() => {
                    if let Some(entry) = message::route_entry(&route, tunnel) {
                        found.insert(entry);
                    } else if let Some(to) = message::foreign_destination(&route)
                        && desired.contains(&to)
                    {
                        foreign.insert(to);
                    }
                }
                Message::NewNeighbour(neighbour) => {
                    if let Some(tunnel) = tunnel
                        && let Some(entry) = message::neighbour_entry(&neighbour, tunnel)
                    {
                        found.insert(entry);
                    }
                }
                _ => {}
            });
            result.map_err(Error::io("list routes and neighbours"))?;
        }
        Ok(KernelEntries { entries: found, foreign })
    }

    /// Adds, replaces or removes one route, neighbour entry or FDB entry.
    pub(super) fn apply_change(
        &self,
        step: ForwardingEntryChange,
        tunnel: Option<u32>,
        foreign: &BTreeSet<IpNet>,
    ) -> Result<ChangeOutcome> {
        // Skip a CIDR that another component already routes: if the metrics differ, the kernel would accept
        // the mesh's route as well, and prefer it.
        if matches!(step, ForwardingEntryChange::Add(_))
            && step.pod_cidr().is_some_and(|range| foreign.contains(&range))
        {
            return Ok(ChangeOutcome::ForeignRoute);
        }

        let Err(error) = self.socket.execute(vec![message::for_change(step, tunnel.unwrap_or_default())])
        else {
            return Ok(ChangeOutcome::Applied);
        };
        match (step, Errno::from_io_error(&error)) {
            (ForwardingEntryChange::Add(entry), Some(Errno::EXIST)) if entry.pod_cidr().is_some() => {
                Ok(ChangeOutcome::ForeignRoute)
            }
            // The route, neighbour entry or FDB entry is already gone, for example because its interface was
            // removed.
            (ForwardingEntryChange::Remove(_), Some(Errno::SRCH | Errno::NOENT | Errno::NODEV)) => {
                Ok(ChangeOutcome::Applied)
            }
            _ => Err(Error::io(step.to_string())(error)),
        }
    }
}
