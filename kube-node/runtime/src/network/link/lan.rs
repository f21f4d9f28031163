//! A bridge in a network namespace of its own, which connects several nodes on one host.

use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use ipnet::{IpNet, Ipv4Net};
use kube_netproxy_netlink::conntrack;
use kube_netproxy_netlink::socket::NetlinkSocket;
use kube_node_host::safe_dir::proc_fd_path;
use kube_node_seam::Protocol;
use netlink_packet_route::RouteNetlinkMessage as Message;
use netlink_packet_route::link::{InfoData, InfoKind, InfoVeth, LinkAttribute, LinkInfo};
use netlink_packet_route::route::{RouteAttribute, RouteScope, RouteType};

use super::message::{address, link, route, set_link_up};
use super::{HostNetns, require_interface, wait_until_operational};
use crate::network::family::IpFamily;
use crate::network::filter::{self, protocol_number};
use crate::network::netlink::{NetlinkRequest, NetlinkSubsystem, NetnsSocket, run_in_netns};
use crate::network::nft::{self, NetfilterHook};

const BRIDGE: &str = "lan0";
const NODE_INTERFACE: &str = "eth0";
const MTU: u32 = 1500;
const THREAD_NAMESPACE: &str = "/proc/thread-self/ns/net";

/// An IPv4 network without a link to the host. Its methods block for a few milliseconds.
#[derive(Debug)]
pub struct Lan {
    namespace: File,
    gateway: Ipv4Net,
}

impl Lan {
    /// Creates the bridge, with the address `gateway`, in the empty network namespace `namespace`.
    pub fn new(namespace: File, gateway: Ipv4Net) -> io::Result<Self> {
        let lan = Self { namespace, gateway };
        let routes = NetnsSocket::open(Some(&lan.namespace()), NetlinkSubsystem::Routing)?;

        let mut bridge = link(BRIDGE, MTU, mac(gateway.addr()));
        bridge.attributes.push(LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Bridge)]));
        routes.execute(vec![NetlinkRequest::create(Message::NewLink(bridge))])?;
        routes.execute(lan.bring_up(require_interface(&routes, BRIDGE)?, gateway.addr()))?;

        Self::run_in(&lan.namespace(), || {
            // With br_netfilter loaded, the gateway's rules would also apply to traffic between the nodes.
            let _not_loaded = fs::write("/proc/sys/net/bridge/bridge-nf-call-iptables", "0");
            // Only a router reports that a destination is unreachable.
            fs::write("/proc/sys/net/ipv4/ip_forward", "1")
        })?;
        Ok(lan)
    }

    /// Returns the path of the gateway's network namespace, which is valid in this process.
    pub fn namespace(&self) -> PathBuf {
        proc_fd_path(&self.namespace).into()
    }

    /// Runs `action` in a network namespace, such as the gateway's or a node's.
    pub fn run_in<T: Send>(namespace: &Path, action: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        run_in_netns(namespace, action)
    }

    /// Connects the calling thread's empty network namespace, with a default route through the gateway.
    pub fn attach(&self, ip: Ipv4Addr) -> io::Result<()> {
        let namespace = File::open(THREAD_NAMESPACE)?;
        let gateway = NetnsSocket::open(Some(&self.namespace()), NetlinkSubsystem::Routing)?;
        let node = NetnsSocket::open(None, NetlinkSubsystem::Routing)?;
        let bridge = require_interface(&gateway, BRIDGE)?;

        let mut peer = link(NODE_INTERFACE, MTU, mac(ip));
        peer.attributes.push(LinkAttribute::NetNsFd(namespace.as_raw_fd()));
        let veth =
            vec![LinkInfo::Kind(InfoKind::Veth), LinkInfo::Data(InfoData::Veth(vec![InfoVeth::Peer(peer)]))];
        // The inverted IP gives the bridge's port a MAC address that differs from the node's.
        let mut port = link(&port_name(ip), MTU, mac(!ip));
        port.attributes.extend([LinkAttribute::Controller(bridge), LinkAttribute::LinkInfo(veth)]);
        gateway.execute(vec![NetlinkRequest::create(Message::NewLink(port))])?;

        let port = require_interface(&gateway, &port_name(ip))?;
        let interface = require_interface(&node, NODE_INTERFACE)?;
        gateway.execute(vec![NetlinkRequest::new(set_link_up(port))])?;
        node.execute(self.bring_up(interface, ip))?;

        let mut default = route(IpFamily::V4.default_route(), RouteType::Unicast, RouteScope::Universe);
        default.attributes.push(RouteAttribute::Gateway(self.gateway.addr().into()));
        node.execute(vec![NetlinkRequest::create(Message::NewRoute(default))])?;

        wait_until_operational(&gateway, port)?;
        wait_until_operational(&gateway, bridge)
    }

    /// Disconnects a node, if it is connected. Its namespace may outlive its processes by minutes.
    pub fn detach(&self, ip: Ipv4Addr) -> io::Result<()> {
        self.netns().delete_veth(&port_name(ip)).map_err(io::Error::other)
    }

    /// Redirects TCP and UDP to the gateway's `port`, unless the destination is in this network or in `excluded`.
    pub fn redirect_outbound(&self, port: u16, excluded: &[IpNet]) -> io::Result<()> {
        let hook = NetfilterHook::Prerouting;
        let mut rules = Vec::new();
        for range in excluded.iter().copied().chain([self.gateway.into()]) {
            rules.push((hook, [nft::destination_in(range), nft::accept()].concat()));
        }
        for protocol in [Protocol::Tcp, Protocol::Udp] {
            let to_gateway = nft::dnat(self.gateway.addr().into(), port);
            rules.push((hook, [nft::l4_protocol(protocol_number(protocol)), to_gateway].concat()));
        }

        filter::replace(&self.netns(), IpFamily::V4, "outbound", &[hook], &[], &rules)
            .map_err(io::Error::other)
    }

    /// Returns where `client` has sent the datagrams that were redirected to `port`. `SO_ORIGINAL_DST` is only for TCP.
    pub fn udp_destination(&self, client: SocketAddr, port: u16) -> io::Result<SocketAddr> {
        let SocketAddr::V4(client) = client else { return Err(io::ErrorKind::NotFound.into()) };
        let relay = SocketAddrV4::new(self.gateway.addr(), port);

        let socket =
            Self::run_in(&self.namespace(), || Ok(NetlinkSocket::open(NetlinkSubsystem::Netfilter)?))?;
        let flow = conntrack::find_by_reply(&socket, protocol_number(Protocol::Udp), relay, client)?;
        Ok(flow.ok_or(io::ErrorKind::NotFound)?.destination)
    }

    fn netns(&self) -> HostNetns {
        HostNetns { netns: Some(self.namespace()) }
    }

    fn bring_up(&self, interface: u32, ip: Ipv4Addr) -> Vec<NetlinkRequest> {
        let mut address = address(interface, ip.into());
        address.header.prefix_len = self.gateway.prefix_len();
        vec![
            NetlinkRequest::new(set_link_up(interface)),
            NetlinkRequest::create(Message::NewAddress(address)),
        ]
    }
}

/// Derives a locally administered MAC address from an IP. A restarted node thus keeps its MAC address, and its
/// neighbours' ARP caches stay valid.
fn mac(ip: Ipv4Addr) -> [u8; 6] {
    let [a, b, c, d] = ip.octets();
    [0x02, 0x6b, a, b, c, d]
}

fn port_name(ip: Ipv4Addr) -> String {
    format!("node{:08x}", ip.to_bits())
}
