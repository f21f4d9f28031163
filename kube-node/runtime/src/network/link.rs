//! Veth pairs, addresses and routes.

mod restore;

use std::fs::File;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use ipnet::Ipv4Net;
use kube_node_seam::{Error, Result};
use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use netlink_packet_route::AddressFamily::Inet;
use netlink_packet_route::RouteNetlinkMessage as Message;
use netlink_packet_route::address::{AddressAttribute, AddressMessage};
use netlink_packet_route::link::{
    InfoData, InfoKind, InfoVeth, LinkAttribute, LinkFlags, LinkInfo, LinkMessage,
};
use netlink_packet_route::neighbour::{NeighbourAttribute, NeighbourMessage, NeighbourState};
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteProtocol, RouteScope, RouteType,
};

use super::netlink::{Part, Socket, within};
pub(super) use restore::HostEnd;

/// The hardware address of every host end. Each veth pair is a network of its own, so they may be equal.
const HOST_MAC: [u8; 6] = [0xee; 6];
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

/// A pod's hardware address, made of its address as the reference plugins do.
fn mac(address: Ipv4Addr) -> [u8; 6] {
    let [a, b, c, d] = address.octets();
    [0x0a, 0x58, a, b, c, d]
}

impl Cable {
    pub(super) fn mac_text(&self) -> String {
        mac(self.host.address).map(|byte| format!("{byte:02x}")).join(":")
    }

    /// Both ends, the peer straight in the pod's namespace.
    fn veth(&self, netns: &File) -> Message {
        let mut peer = link(0, &self.interface, self.mtu, mac(self.host.address));
        peer.attributes.push(LinkAttribute::NetNsFd(netns.as_raw_fd()));
        let mut host = link(0, &self.host.interface, self.mtu, HOST_MAC);
        host.attributes.push(LinkAttribute::LinkInfo(vec![
            LinkInfo::Kind(InfoKind::Veth),
            LinkInfo::Data(InfoData::Veth(InfoVeth::Peer(peer))),
        ]));
        Message::NewLink(host)
    }

    fn pod_end(&self, index: u32, loopback: u32) -> Vec<(u16, Message)> {
        let mut gateway = route(Ipv4Net::from(self.host.gateway), RouteType::Unicast, RouteScope::Link);
        gateway.attributes.push(RouteAttribute::Oif(index));
        let mut default = route(Ipv4Net::default(), RouteType::Unicast, RouteScope::Universe);
        default.attributes.push(RouteAttribute::Gateway(RouteAddress::Inet(self.host.gateway)));
        default.attributes.push(RouteAttribute::Oif(index));
        default.header.flags = RouteFlags::Onlink;
        vec![
            (0, up(loopback)),
            (CREATE, Message::NewAddress(address(index, self.host.address))),
            (0, up(index)),
            (REPLACE, neighbour(index, self.host.gateway, HOST_MAC)),
            (CREATE, Message::NewRoute(gateway)),
            (CREATE, Message::NewRoute(default)),
        ]
    }
}

fn link(index: u32, name: &str, mtu: u32, mac: [u8; 6]) -> LinkMessage {
    let mut link = LinkMessage::default();
    link.header.index = index;
    link.attributes = vec![
        LinkAttribute::IfName(name.to_owned()),
        LinkAttribute::Mtu(mtu),
        LinkAttribute::Address(mac.to_vec()),
    ];
    link
}

fn up(index: u32) -> Message {
    let mut link = LinkMessage::default();
    link.header.index = index;
    link.header.flags = LinkFlags::Up;
    link.header.change_mask = LinkFlags::Up;
    Message::SetLink(link)
}

pub(super) fn address(index: u32, address: Ipv4Addr) -> AddressMessage {
    let mut message = AddressMessage::default();
    message.header.family = Inet;
    message.header.prefix_len = 32;
    message.header.index = index;
    message.attributes =
        vec![AddressAttribute::Local(address.into()), AddressAttribute::Address(address.into())];
    message
}

fn neighbour(index: u32, address: Ipv4Addr, mac: [u8; 6]) -> Message {
    let mut message = NeighbourMessage::default();
    message.header.family = Inet;
    message.header.ifindex = index;
    message.header.state = NeighbourState::Permanent;
    message.attributes = vec![
        NeighbourAttribute::Destination(address.into()),
        NeighbourAttribute::LinkLayerAddress(mac.to_vec()),
    ];
    Message::NewNeighbour(message)
}

pub(super) fn route(to: Ipv4Net, kind: RouteType, scope: RouteScope) -> RouteMessage {
    let mut message = RouteMessage::default();
    message.header = RouteHeader {
        address_family: Inet,
        destination_prefix_length: to.prefix_len(),
        table: RouteHeader::RT_TABLE_MAIN,
        protocol: RouteProtocol::Boot,
        scope,
        kind,
        ..RouteHeader::default()
    };
    message.attributes = vec![RouteAttribute::Destination(RouteAddress::Inet(to.network()))];
    message
}

/// Where a route for IPv4 leads; `None` for a default route.
pub(super) fn destination(route: &RouteMessage) -> Option<Ipv4Net> {
    let to = route.attributes.iter().find_map(|attribute| match attribute {
        RouteAttribute::Destination(RouteAddress::Inet(to)) => Some(*to),
        _ => None,
    })?;
    Ipv4Net::new(to, route.header.destination_prefix_length).ok()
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

    /// Works on the file of a kernel parameter, by its path below `/proc/sys`, which shows the namespace of the thread.
    fn with_sysctl<T: Send>(&self, path: &str, act: impl FnOnce(&Path) -> io::Result<T> + Send) -> Result<T> {
        let act = || act(&Path::new("/proc/sys").join(path));
        let done = match &self.netns {
            Some(netns) => within(netns, act),
            None => act(),
        };
        done.map_err(Error::io(format!("sysctl {path}")))
    }

    /// Writes only what differs: writing `ip_forward` resets other parameters.
    fn ensure_sysctl(&self, path: &str, value: &str) -> Result<()> {
        self.with_sysctl(path, |file| match std::fs::read_to_string(file)?.trim() == value {
            true => Ok(()),
            false => std::fs::write(file, value),
        })
    }

    /// Whether packets of others are passed on.
    pub(super) fn forwards(&self) -> Result<bool> {
        self.with_sysctl("net/ipv4/ip_forward", |file| Ok(std::fs::read_to_string(file)?.trim() != "0"))
    }

    pub(super) fn stop_forwarding(&self) -> Result<()> {
        self.ensure_sysctl("net/ipv4/ip_forward", "0")
    }

    /// Removes the unreachable route of a range.
    pub(super) fn forget(&self, range: Ipv4Net) -> Result<()> {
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
    let index = |name: &str| routes.index(name)?.ok_or_else(|| missing(name));
    routes.execute(cable.pod_end(index(&cable.interface)?, index("lo")?))
}
