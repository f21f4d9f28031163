//! Manages virtual IPs on the machine's Ethernet interfaces, and sends and receives raw frames.

use std::io;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::os::fd::{AsRawFd, OwnedFd};

use kube_netproxy_netlink::message::{Ack, NetlinkBatch, flags};
use kube_netproxy_netlink::socket::{NetlinkSocket, NetlinkSubsystem};
use nix::sys::socket::{MsgFlags, sendto};
use rustix::net::{self, AddressFamily, Protocol, RecvFlags, SocketFlags, SocketType};

use super::frame::CLAIM_ETHER_TYPE;
use crate::netlink::EthernetSubnet;

/// The valid lifetime of a virtual IP, in seconds. The kernel removes the address unless it is renewed in time.
const ADDRESS_LIFETIME_SECONDS: u32 = 3;
const NEW_ADDRESS: u16 = 20;
const DELETE_ADDRESS: u16 = 21;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
// Attribute types (`IFA_*`).
const ADDRESS: u16 = 1;
const LOCAL: u16 = 2;
const CACHE_INFO: u16 = 6;

/// A non-blocking socket for the Ethernet frames of one type.
#[derive(Debug)]
pub(super) struct PacketSocket(OwnedFd);

impl PacketSocket {
    pub(super) fn open(ether_type: u16) -> io::Result<Self> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let protocol = NonZeroU32::new(ether_type.to_be().into()).map(Protocol::from_raw);
        Ok(Self(net::socket_with(AddressFamily::PACKET, SocketType::RAW, flags, protocol)?))
    }

    pub(super) fn send(&self, link: &EthernetSubnet, frame: &[u8]) -> io::Result<()> {
        sendto(self.0.as_raw_fd(), frame, &link.address, MsgFlags::empty())?;
        Ok(())
    }

    /// Returns the next received frame, if any.
    pub(super) fn receive<'b>(&self, buffer: &'b mut [u8]) -> Option<&'b [u8]> {
        let (length, _) = net::recv(&self.0, &mut *buffer, RecvFlags::empty()).ok()?;
        buffer.get(..length)
    }
}

/// A socket for claims and an rtnetlink socket, both non-blocking.
#[derive(Debug)]
pub(super) struct VirtualIpSockets {
    pub(super) packets: PacketSocket,
    netlink: NetlinkSocket,
}

impl VirtualIpSockets {
    pub(super) fn open() -> io::Result<Self> {
        Ok(Self {
            packets: PacketSocket::open(CLAIM_ETHER_TYPE)?,
            netlink: NetlinkSocket::open(NetlinkSubsystem::Routing)?,
        })
    }

    /// Adds an address or renews its lifetime. Its preferred lifetime is zero, so that IPv6 does not select
    /// it as a source address.
    pub(super) fn add(&self, link: &EthernetSubnet, address: IpAddr) -> io::Result<()> {
        self.request(address_message(NEW_ADDRESS, flags::CREATE | flags::REPLACE, link, address))
    }

    pub(super) fn remove(&self, link: &EthernetSubnet, address: IpAddr) -> io::Result<()> {
        self.request(address_message(DELETE_ADDRESS, 0, link, address))
    }

    fn request(&self, batch: NetlinkBatch) -> io::Result<()> {
        Ok(self.netlink.request(batch, |_| {})?)
    }
}

/// Encodes an rtnetlink `ifaddrmsg` with its attributes.
fn address_message(kind: u16, flags: u16, link: &EthernetSubnet, address: IpAddr) -> NetlinkBatch {
    const NO_DAD: u8 = 2;
    let (family, prefix, octets) = match address {
        IpAddr::V4(address) => (AF_INET, 32, address.octets().to_vec()),
        IpAddr::V6(address) => (AF_INET6, 128, address.octets().to_vec()),
    };
    let mut batch = NetlinkBatch::non_atomic(Ack::Last);
    batch.raw_message(kind, flags, |out| {
        out.raw(&[family, prefix, NO_DAD, 0]);
        out.raw(&(link.address.ifindex() as u32).to_ne_bytes());
        out.bytes(LOCAL, &octets);
        out.bytes(ADDRESS, &octets);
        // The preferred lifetime, the valid lifetime, and two timestamps that the kernel sets.
        out.bytes(CACHE_INFO, &[0, ADDRESS_LIFETIME_SECONDS, 0, 0].map(u32::to_ne_bytes).concat());
    });
    batch
}
