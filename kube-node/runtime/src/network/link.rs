//! Veth pairs, addresses and routes.

mod message;
mod restore;
mod sysctl;

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::PathBuf;

use ipnet::IpNet;
use kube_node_seam::{Error, Result};
use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use netlink_packet_route::RouteNetlinkMessage as Message;
use netlink_packet_route::link::{InfoData, InfoKind, InfoVeth, LinkAttribute, LinkInfo, LinkMessage};
use netlink_packet_route::route::{RouteAttribute, RouteFlags, RouteScope, RouteType};

use super::family::Family;
use super::lease::Leased;
use super::netlink::{Part, Socket};
pub(super) use message::{address, destination, ip, route};
use message::{link, neighbour, up};
pub(super) use restore::HostEnd;

/// The hardware address of every host end. Each veth pair is a network of its own, so they may be equal.
const HOST_MAC: [u8; 6] = [0xee; 6];
/// The index of `lo` in every network namespace.
pub(super) const LOOPBACK: u32 = 1;
/// Makes what is not there, and fails when it is; or puts it in the place of what is there.
const CREATE: u16 = NLM_F_CREATE | NLM_F_EXCL;
const REPLACE: u16 = NLM_F_CREATE | NLM_F_REPLACE;

/// One pod's veth pair.
#[derive(Clone, Debug)]
pub(super) struct Cable {
    pub(super) host: HostEnd,
    pub(super) interface: String,
    pub(super) netns: PathBuf,
    pub(super) mtu: u32,
}

impl Cable {
    pub(super) fn mac_text(&self) -> String {
        self.host.pod_mac().map(|byte| format!("{byte:02x}")).join(":")
    }

    /// Both ends, the peer straight in the pod's namespace.
    fn veth(&self, netns: &File) -> Message {
        let mut peer = link(0, &self.interface, self.mtu, self.host.pod_mac());
        peer.attributes.push(LinkAttribute::NetNsFd(netns.as_raw_fd()));
        let mut host = link(0, &self.host.interface, self.mtu, HOST_MAC);
        host.attributes.push(LinkAttribute::LinkInfo(vec![
            LinkInfo::Kind(InfoKind::Veth),
            LinkInfo::Data(InfoData::Veth(InfoVeth::Peer(peer))),
        ]));
        Message::NewLink(host)
    }

    fn pod_end(&self, index: u32) -> Vec<(u16, Message)> {
        let mut messages = vec![(0, up(LOOPBACK)), (0, up(index))];
        for Leased { address: own, gateway } in self.host.addresses.iter().copied() {
            let mut to_gateway = route(gateway.into(), RouteType::Unicast, RouteScope::Link);
            to_gateway.attributes.push(RouteAttribute::Oif(index));
            let mut default = route(Family::of(own).everywhere(), RouteType::Unicast, RouteScope::Universe);
            default.attributes.extend([RouteAttribute::Gateway(gateway.into()), RouteAttribute::Oif(index)]);
            default.header.flags = RouteFlags::Onlink;
            messages.extend([
                (CREATE, Message::NewAddress(address(index, own))),
                (REPLACE, neighbour(index, gateway, HOST_MAC)),
                (CREATE, Message::NewRoute(to_gateway)),
                (CREATE, Message::NewRoute(default)),
            ]);
        }
        messages
    }
}

/// Brings up `lo` in a network namespace, which CNI plugins leave to the runtime.
pub(crate) async fn loopback_up(netns: PathBuf) -> Result<()> {
    let act = move || Socket::open(Some(&netns), Part::Routing)?.execute(vec![(0, up(LOOPBACK))]);
    let done = tokio::task::spawn_blocking(act).await.unwrap_or_else(|error| Err(error.into()));
    done.map_err(Error::io("bring up the pod's loopback interface"))
}

fn missing(interface: &str) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("interface {interface} is gone"))
}

/// The host's side of the network. Its methods block for as long as the kernel works, some milliseconds at the most.
#[derive(Clone, Debug)]
pub(super) struct Host {
    pub(super) netns: Option<PathBuf>,
}

impl Host {
    fn routes(&self) -> Result<Socket> {
        Socket::open(self.netns.as_deref(), Part::Routing).map_err(Error::io("open a routing socket"))
    }

    /// A socket for the packet filter.
    pub(super) fn filter(&self) -> Result<Socket> {
        Socket::open(self.netns.as_deref(), Part::Netfilter).map_err(Error::io("open a netfilter socket"))
    }

    /// Removes the unreachable route of a range.
    pub(super) fn forget(&self, range: IpNet) -> Result<()> {
        let unreachable = Message::DelRoute(route(range, RouteType::Unreachable, RouteScope::Universe));
        let removed = self.routes()?.execute_unless((0, unreachable), &[rustix::io::Errno::SRCH]);
        removed.map_err(Error::io("remove the pod CIDR's route"))
    }

    pub(super) fn has(&self, interface: &str) -> Result<bool> {
        let index = self.routes()?.index(interface).map_err(Error::io(format!("find {interface}")))?;
        Ok(index.is_some())
    }

    /// Of these sandboxes, each with its host end's name, those whose host end is gone.
    pub(super) fn without_cable(&self, cables: Vec<(String, String)>) -> Result<Vec<String>> {
        let routes = self.routes()?;
        let mut gone = Vec::new();
        for (interface, sandbox) in cables {
            if routes.index(&interface).map_err(Error::io(format!("find {interface}")))?.is_none() {
                gone.push(sandbox);
            }
        }
        Ok(gone)
    }

    pub(super) fn unplug(&self, interface: &str) -> Result<()> {
        let routes = self.routes()?;
        let failed = |error| Error::io(format!("remove {interface}"))(error);
        let Some(index) = routes.index(interface).map_err(failed)? else {
            return Ok(());
        };
        let mut link = LinkMessage::default();
        link.header.index = index;
        // The pod's namespace may go in between, and its end takes this one along.
        routes.execute_unless((0, Message::DelLink(link)), &[rustix::io::Errno::NODEV]).map_err(failed)
    }

    /// Makes the veth pair and both its ends' addresses and routes, or nothing.
    pub(super) fn plug(&self, cable: &Cable) -> Result<()> {
        let netns = File::open(&cable.netns).map_err(Error::io(format!("open {}", cable.netns.display())))?;
        let routes = self.routes()?;
        routes.execute(vec![(CREATE, cable.veth(&netns))]).map_err(Error::io("create the veth pair"))?;
        let set_up = self
            .host_end(&routes, cable)
            .and_then(|()| pod_end(cable).map_err(Error::io("set up the pod's end of the veth pair")));
        if set_up.is_err() {
            // A cable that is there counts as done, so half of one must not stay; the first error is the one to tell.
            let _ = self.unplug(&cable.host.interface);
        }
        set_up
    }

    fn host_end(&self, routes: &Socket, cable: &Cable) -> Result<()> {
        let name = &cable.host.interface;
        self.tune(&cable.host)?;
        let index = routes.index(name).and_then(|index| index.ok_or_else(|| missing(name)));
        index
            .and_then(|index| routes.execute(cable.host.messages(index)))
            .map_err(Error::io("set up the host's end of the veth pair"))
    }
}

fn pod_end(cable: &Cable) -> io::Result<()> {
    let routes = Socket::open(Some(&cable.netns), Part::Routing)?;
    let index = routes.index(&cable.interface)?.ok_or_else(|| missing(&cable.interface))?;
    if cable.host.has(Family::V6) {
        // New namespaces may inherit that IPv6 is off.
        let parameter = format!("net/ipv6/conf/{}/disable_ipv6", cable.interface);
        Host { netns: Some(cable.netns.clone()) }.ensure_sysctl(&parameter, "0").map_err(io::Error::other)?;
    }
    routes.execute(cable.pod_end(index))
}
