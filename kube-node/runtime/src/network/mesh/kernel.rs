//! Netlink requests for routes and the VXLAN interface.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::path::Path;

use ipnet::IpNet;
use kube_node_seam::{Error, Result};
use netlink_packet_core::{NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL};
use netlink_packet_route::AddressFamily::Bridge;
use netlink_packet_route::RouteNetlinkMessage as Message;
use netlink_packet_route::address::AddressMessage;
use netlink_packet_route::link::{LinkFlags, LinkMessage};
use netlink_packet_route::route::RouteMessage;
use rustix::io::Errno;

use super::entry::{Entry, Step, Tunnel};
use super::message;
use super::plan::Way;
use crate::network::family::Family;
use crate::network::netlink::{Part, Socket};

/// An interface that has the tunnel's name.
#[derive(Debug)]
pub(super) enum Found {
    Nothing,
    Tunnel(u32, Tunnel),
    /// Somebody else's, of another kind.
    Foreign,
}

/// The routing part of the kernel, for one IP family. Its methods block for as long as that works.
#[derive(Debug)]
pub(super) struct Kernel {
    socket: Socket,
    family: Family,
}

impl Kernel {
    pub(super) fn open(netns: Option<&Path>, family: Family) -> Result<Self> {
        Socket::open(netns, Part::Routing)
            .map(|socket| Self { socket, family })
            .map_err(Error::io("open a routing socket"))
    }

    /// How a machine's address is reached.
    pub(super) fn way(&self, to: IpAddr) -> Way {
        let mut way = Way::Nowhere;
        let asked = self.socket.ask(0, message::way_to(to), |answer| {
            if let Message::NewRoute(route) = answer {
                way = message::way_of(&route);
            }
        });
        asked.map_or(Way::Nowhere, |()| way)
    }

    /// Whether an interface has no neighbours to choose from.
    pub(super) fn is_pipe(&self, index: u32) -> bool {
        let link = self.link(index).ok().flatten();
        link.is_some_and(|link| link.header.flags.contains(LinkFlags::Noarp))
    }

    /// The interfaces that have addresses.
    fn addresses(&self) -> Result<Vec<(IpAddr, u32)>> {
        let mut question = AddressMessage::default();
        question.header.family = self.family.netlink();
        let mut found = Vec::new();
        let asked = self.socket.ask(NLM_F_DUMP, Message::GetAddress(question), |answer| {
            if let Message::NewAddress(address) = answer {
                found.extend(message::address_of(&address).filter(|(address, _)| self.family.has(*address)));
            }
        });
        asked.map(|()| found).map_err(Error::io("list this machine's addresses"))
    }

    fn link(&self, index: u32) -> Result<Option<LinkMessage>> {
        let mut found = None;
        let asked = self.socket.ask(0, Message::GetLink(message::link(index)), |answer| {
            if let Message::NewLink(link) = answer {
                found = Some(link);
            }
        });
        asked.map(|()| found).map_err(Error::io(format!("get interface {index}")))
    }

    /// The largest packet of the link that has this address, `None` where none has it, or the loopback interface, by which nothing leaves.
    pub(super) fn mtu_at(&self, address: IpAddr) -> Result<Option<u32>> {
        let addresses = self.addresses()?;
        let Some((_, index)) = addresses.into_iter().find(|(known, _)| *known == address) else {
            return Ok(None);
        };
        let link = self.link(index)?.filter(|link| !link.header.flags.contains(LinkFlags::Loopback));
        Ok(link.as_ref().and_then(message::mtu_of))
    }

    /// What is called `name`.
    pub(super) fn find(&self, name: &str) -> Result<Found> {
        let index = self.socket.index(name).map_err(Error::io(format!("find {name}")))?;
        let Some(index) = index else { return Ok(Found::Nothing) };
        let inner =
            self.addresses()?.into_iter().find(|(_, link)| *link == index).map(|(address, _)| address);
        let tunnel = self.link(index)?.and_then(|link| message::tunnel_of(&link, inner));
        Ok(tunnel.map_or(Found::Foreign, |tunnel| Found::Tunnel(index, tunnel)))
    }

    /// Makes the tunnel's interface, or nothing; its number.
    pub(super) fn make(&self, name: &str, tunnel: &Tunnel) -> Result<u32> {
        let made = self.socket.execute(vec![(NLM_F_CREATE | NLM_F_EXCL, message::new_tunnel(name, tunnel))]);
        made.map_err(|error| match error.kind() {
            io::ErrorKind::AlreadyExists => Error::Conflict(format!(
                "another interface already uses VNI {} on UDP port {}",
                tunnel.vni, tunnel.port
            )),
            _ => Error::io(format!("create the VXLAN interface {name}"))(error),
        })?;
        let failed = |error| Error::io(format!("set up the VXLAN interface {name}"))(error);
        let index =
            self.socket.index(name).map_err(failed)?.ok_or_else(|| Error::not_found("interface", name))?;
        let begun = self.socket.execute(message::begin(index, tunnel.inner)).map_err(failed);
        if begun.is_err() {
            // The first error is the one to tell.
            let _ = self.remove(index);
        }
        begun.map(|()| index)
    }

    pub(super) fn remove(&self, index: u32) -> Result<()> {
        let removed = self.socket.execute(vec![(0, Message::DelLink(message::link(index)))]);
        removed.map_err(Error::io(format!("remove interface {index}")))
    }

    /// What there is of ours, and to which of the `wanted` ranges somebody else's route leads, of whatever metric.
    pub(super) fn entries(
        &self,
        tunnel: Option<u32>,
        wanted: &BTreeSet<IpNet>,
    ) -> Result<(BTreeSet<Entry>, BTreeSet<IpNet>)> {
        let (mut found, mut foreign) = (BTreeSet::new(), BTreeSet::new());
        let mut routes = RouteMessage::default();
        routes.header.address_family = self.family.netlink();
        let questions = [
            Message::GetRoute(routes),
            message::neighbours(self.family.netlink()),
            message::neighbours(Bridge),
        ];
        for question in questions {
            let asked = self.socket.ask(NLM_F_DUMP, question, |answer| match answer {
                // A kernel without IPv6 answers with the other families.
                Message::NewRoute(route) if route.header.address_family == self.family.netlink() => {
                    let theirs = message::range_of(&route).filter(|(to, ours)| !ours && wanted.contains(to));
                    foreign.extend(theirs.map(|(to, _)| to));
                    found.extend(message::route_entry(&route, tunnel));
                }
                Message::NewNeighbour(neighbour) => {
                    found.extend(tunnel.and_then(|tunnel| message::neighbour_entry(&neighbour, tunnel)));
                }
                _ => {}
            });
            asked.map_err(Error::io("list routes and neighbours"))?;
        }
        Ok((found, foreign))
    }

    /// Takes a step; says whether somebody else's route is where ours should be.
    pub(super) fn take(&self, step: Step, tunnel: Option<u32>, foreign: &BTreeSet<IpNet>) -> Result<bool> {
        // The kernel would take ours beside one of another metric, and prefer it.
        if matches!(step, Step::Add(_)) && step.range().is_some_and(|range| foreign.contains(&range)) {
            return Ok(true);
        }
        let refusal = self.socket.execute(vec![message::step(step, tunnel.unwrap_or_default())]).err();
        let errno = refusal.as_ref().and_then(Errno::from_io_error);
        match (step, errno) {
            (Step::Add(Entry::Route { .. }), Some(Errno::EXIST)) => Ok(true),
            // It went by itself, as with a link.
            (Step::Remove(_), Some(Errno::SRCH | Errno::NOENT | Errno::NODEV)) => Ok(false),
            _ => refusal.map_or(Ok(false), |error| Err(Error::io(step.to_string())(error))),
        }
    }
}
