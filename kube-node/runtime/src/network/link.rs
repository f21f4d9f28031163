//! Sets up pods' veth pairs, addresses and routes.

mod lan;
mod message;
mod restore;
mod sysctl;

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;
use kube_node_seam::{Error, Result};
use netlink_packet_route::RouteNetlinkMessage as Message;
use netlink_packet_route::link::{InfoData, InfoKind, InfoVeth, LinkAttribute, LinkInfo, LinkMessage, State};
use netlink_packet_route::route::{RouteAttribute, RouteFlags, RouteScope, RouteType};

use super::family::IpFamily;
use super::lease::LeasedAddress;
use super::netlink::{NetlinkRequest, NetlinkSubsystem, NetnsSocket};
pub use lan::Lan;
pub(super) use message::{address, destination, ip, route, set_link_up};
use message::{link, neighbour};
pub(super) use restore::HostVeth;
pub(super) use sysctl::AcceptRa;

/// The MAC address of every host-side veth. Each pair is its own L2 segment, so the addresses need not be unique.
const HOST_MAC: [u8; 6] = [0xee; 6];
/// The interface index of `lo` in every network namespace.
pub(super) const LOOPBACK: u32 = 1;
const LINK_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// Enough polls for two seconds, since the kernel may defer a link's state change by up to a second.
const MAX_LINK_POLLS: u32 = 2000;

/// A sandbox's ID with the name of its host-side veth.
#[derive(Debug)]
pub(super) struct SandboxVeth {
    pub(super) sandbox: String,
    pub(super) interface: String,
}

/// A pod's veth pair.
#[derive(Clone, Debug)]
pub(super) struct VethPair {
    pub(super) host: HostVeth,
    pub(super) interface: String,
    pub(super) netns: PathBuf,
    pub(super) mtu: u32,
}

impl VethPair {
    pub(super) fn pod_mac_string(&self) -> String {
        self.host.pod_mac().map(|byte| format!("{byte:02x}")).join(":")
    }

    /// Builds the message that creates the veth pair, with the peer directly in the pod's network namespace.
    fn create_message(&self, netns: &File) -> Message {
        let mut peer = link(&self.interface, self.mtu, self.host.pod_mac());
        peer.attributes.push(LinkAttribute::NetNsFd(netns.as_raw_fd()));

        let mut host = link(&self.host.interface, self.mtu, HOST_MAC);
        host.attributes.push(LinkAttribute::LinkInfo(vec![
            LinkInfo::Kind(InfoKind::Veth),
            LinkInfo::Data(InfoData::Veth(vec![InfoVeth::Peer(peer)])),
        ]));
        Message::NewLink(host)
    }

    fn pod_side_messages(&self, index: u32) -> Vec<NetlinkRequest> {
        let mut messages =
            vec![NetlinkRequest::new(set_link_up(LOOPBACK)), NetlinkRequest::new(set_link_up(index))];
        for LeasedAddress { address: own, gateway } in self.host.addresses.iter().copied() {
            let mut to_gateway = route(gateway.into(), RouteType::Unicast, RouteScope::Link);
            to_gateway.attributes.push(RouteAttribute::Oif(index));
            let mut default =
                route(IpFamily::from_address(own).default_route(), RouteType::Unicast, RouteScope::Universe);
            default.attributes.extend([RouteAttribute::Gateway(gateway.into()), RouteAttribute::Oif(index)]);
            default.header.flags = RouteFlags::OnLink;
            messages.extend([
                NetlinkRequest::create(Message::NewAddress(address(index, own))),
                NetlinkRequest::replace(neighbour(index, gateway, HOST_MAC)),
                NetlinkRequest::create(Message::NewRoute(to_gateway)),
                NetlinkRequest::create(Message::NewRoute(default)),
            ]);
        }
        messages
    }
}

/// Brings up `lo` in a network namespace, which CNI plugins leave to the runtime.
pub(crate) async fn loopback_up(netns: PathBuf) -> Result<()> {
    let task = move || {
        let routes = NetnsSocket::open(Some(&netns), NetlinkSubsystem::Routing)?;
        routes.execute(vec![NetlinkRequest::new(set_link_up(LOOPBACK))])
    };
    let done = tokio::task::spawn_blocking(task).await.unwrap_or_else(|error| Err(error.into()));
    done.map_err(Error::io("bring up the pod's loopback interface"))
}

/// Returns the index of an interface that must exist.
fn require_interface(routes: &NetnsSocket, name: &str) -> io::Result<u32> {
    let index = routes.interface_index(name)?;
    index.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, format!("interface {name} is gone")))
}

/// The host's network namespace. Its methods block on netlink, usually for a few milliseconds.
#[derive(Clone, Debug)]
pub(super) struct HostNetns {
    pub(super) netns: Option<PathBuf>,
}

impl HostNetns {
    fn route_socket(&self) -> Result<NetnsSocket> {
        NetnsSocket::open(self.netns.as_deref(), NetlinkSubsystem::Routing)
            .map_err(Error::io("open a routing socket"))
    }

    /// Opens a netfilter netlink socket.
    pub(super) fn netfilter_socket(&self) -> Result<NetnsSocket> {
        NetnsSocket::open(self.netns.as_deref(), NetlinkSubsystem::Netfilter)
            .map_err(Error::io("open a netfilter socket"))
    }

    /// Removes the `unreachable` route for a pod CIDR.
    pub(super) fn remove_unreachable_route(&self, range: IpNet) -> Result<()> {
        let unreachable = Message::DelRoute(route(range, RouteType::Unreachable, RouteScope::Universe));
        let request = NetlinkRequest::new(unreachable);
        let removed = self.route_socket()?.execute_ignoring(request, &[rustix::io::Errno::SRCH]);
        removed.map_err(Error::io("remove the pod CIDR's route"))
    }

    pub(super) fn has_interface(&self, interface: &str) -> Result<bool> {
        let index = self
            .route_socket()?
            .interface_index(interface)
            .map_err(Error::io(format!("find {interface}")))?;
        Ok(index.is_some())
    }

    /// Returns the IDs of the sandboxes whose veth no longer exists.
    pub(super) fn sandboxes_without_veth(&self, veths: Vec<SandboxVeth>) -> Result<Vec<String>> {
        let routes = self.route_socket()?;
        let mut gone = Vec::new();
        for SandboxVeth { sandbox, interface } in veths {
            if routes.interface_index(&interface).map_err(Error::io(format!("find {interface}")))?.is_none() {
                gone.push(sandbox);
            }
        }
        Ok(gone)
    }

    pub(super) fn delete_veth(&self, interface: &str) -> Result<()> {
        let routes = self.route_socket()?;
        let failed = |error| Error::io(format!("remove {interface}"))(error);
        let Some(index) = routes.interface_index(interface).map_err(failed)? else {
            return Ok(());
        };
        let mut link = LinkMessage::default();
        link.header.index = index;
        let request = NetlinkRequest::new(Message::DelLink(link));
        // Ignore `ENODEV`: the pod's namespace may be deleted concurrently, which removes both ends of the pair.
        routes.execute_ignoring(request, &[rustix::io::Errno::NODEV]).map_err(failed)
    }

    /// Creates a veth pair with the addresses and routes of both ends, and rolls back on failure.
    pub(super) fn create_veth(&self, veth: &VethPair) -> Result<()> {
        let netns = File::open(&veth.netns).map_err(Error::io(format!("open {}", veth.netns.display())))?;
        let routes = self.route_socket()?;
        routes
            .execute(vec![NetlinkRequest::create(veth.create_message(&netns))])
            .map_err(Error::io("create the veth pair"))?;
        let set_up = self.set_up_veth(&routes, veth);
        if set_up.is_err() {
            // Remove the partly configured veth pair, because an existing one is assumed to be fully set up.
            // Report the original error.
            let _ = self.delete_veth(&veth.host.interface);
        }
        set_up
    }

    fn set_up_veth(&self, routes: &NetnsSocket, veth: &VethPair) -> Result<()> {
        let name = &veth.host.interface;
        self.set_veth_sysctls(&veth.host)?;
        let failed = || Error::io("set up the host's end of the veth pair");
        let index = require_interface(routes, name).map_err(failed())?;
        routes.execute(veth.host.messages(index)).map_err(failed())?;
        set_up_pod_side(veth).map_err(Error::io("set up the pod's end of the veth pair"))?;
        wait_until_operational(routes, index).map_err(failed())
    }
}

/// Waits for a link's operational state to become `UP`.
///
/// The end of a veth pair that is brought up first has no carrier yet. When it gets one, a kernel worker
/// activates its transmit queue, and until then the link drops every packet. A timeout is not an error, since
/// the link still comes up by itself.
fn wait_until_operational(routes: &NetnsSocket, index: u32) -> io::Result<()> {
    let up = LinkAttribute::OperState(State::Up);
    for _ in 0..MAX_LINK_POLLS {
        let Some(link) = routes.link(index)? else {
            tracing::debug!(index, "failed to parse the state of a pod's veth, not waiting for it");
            return Ok(());
        };
        if link.attributes.contains(&up) {
            return Ok(());
        }
        #[expect(clippy::disallowed_methods, reason = "the kernel does not follow a paused clock")]
        std::thread::sleep(LINK_POLL_INTERVAL);
    }
    tracing::warn!(index, "a pod's veth is not up yet, and may drop its first packets");
    Ok(())
}

fn set_up_pod_side(veth: &VethPair) -> io::Result<()> {
    let routes = NetnsSocket::open(Some(&veth.netns), NetlinkSubsystem::Routing)?;
    let index = require_interface(&routes, &veth.interface)?;
    if veth.host.has_family(IpFamily::V6) {
        // A new network namespace may inherit `disable_ipv6=1`.
        let parameter = format!("net/ipv6/conf/{}/disable_ipv6", veth.interface);
        HostNetns { netns: Some(veth.netns.clone()) }
            .ensure_sysctl(&parameter, "0")
            .map_err(io::Error::other)?;
    }
    routes.execute(veth.pod_side_messages(index))
}
