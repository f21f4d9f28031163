//! Lists the machine's Ethernet interfaces, manages virtual IPs on them, and sends and receives raw frames.

use std::io;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::os::fd::{AsRawFd, OwnedFd};

use ipnet::IpNet;
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::sys::socket::{LinkAddr, MsgFlags, SockaddrStorage, sendto};
use rustix::net::{self, AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType};

use super::frame::{CLAIM_ETHER_TYPE, MacAddress};

const ETHERNET: u16 = 1;
/// The valid lifetime of a virtual IP, in seconds. The kernel removes the address unless it is renewed in time.
const ADDRESS_LIFETIME_SECONDS: u32 = 3;
const NEW_ADDRESS: u16 = 20;
const DELETE_ADDRESS: u16 = 21;

/// An Ethernet interface and one of its subnets.
#[derive(Debug, Clone, Copy)]
pub(super) struct EthernetSubnet {
    pub(super) network: IpNet,
    pub(super) mac: MacAddress,
    address: LinkAddr,
}

/// Lists the subnets of all Ethernet interfaces. Addresses with a full-length prefix, such as virtual IPs,
/// are skipped.
pub(super) fn links() -> io::Result<Vec<EthernetSubnet>> {
    let all: Vec<_> = getifaddrs()?.collect();
    let link = |one: &InterfaceAddress| {
        let network = IpNet::with_netmask(ip(one.address?)?, ip(one.netmask?)?).ok()?;
        let mut same = all.iter().filter(|other| other.interface_name == one.interface_name);
        let address = same.find_map(|other| other.address?.as_link_addr().copied())?;
        let is_usable = address.hatype() == ETHERNET && network.prefix_len() < network.max_prefix_len();
        is_usable.then_some(EthernetSubnet { network, mac: address.addr()?, address })
    };
    Ok(all.iter().filter_map(link).collect())
}

fn ip(address: SockaddrStorage) -> Option<IpAddr> {
    let v4 = address.as_sockaddr_in().map(|address| address.ip().into());
    v4.or_else(|| address.as_sockaddr_in6().map(|address| address.ip().into()))
}

/// A packet socket and an rtnetlink socket, both non-blocking.
#[derive(Debug)]
pub(super) struct VirtualIpSockets {
    packets: OwnedFd,
    netlink: OwnedFd,
}

impl VirtualIpSockets {
    pub(super) fn open() -> io::Result<Self> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let claims = NonZeroU32::new(CLAIM_ETHER_TYPE.to_be().into()).map(Protocol::from_raw);
        Ok(Self {
            packets: net::socket_with(AddressFamily::PACKET, SocketType::RAW, flags, claims)?,
            netlink: net::socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, None)?,
        })
    }

    pub(super) fn send(&self, link: &EthernetSubnet, frame: &[u8]) -> io::Result<()> {
        Ok(sendto(self.packets.as_raw_fd(), frame, &link.address, MsgFlags::empty()).map(drop)?)
    }

    /// Returns the next received Ethernet frame with the EtherType of virtual IP claims, if any.
    pub(super) fn receive<'b>(&self, buffer: &'b mut [u8]) -> Option<&'b [u8]> {
        let (length, _) = net::recv(&self.packets, &mut *buffer, RecvFlags::empty()).ok()?;
        buffer.get(..length)
    }

    /// Adds an address or renews its lifetime. Its preferred lifetime is zero, so that IPv6 does not select
    /// it as a source address.
    pub(super) fn add(&self, link: &EthernetSubnet, address: IpAddr) -> io::Result<()> {
        const CREATE_OR_REPLACE: u16 = 0x500;
        self.request(&address_message(NEW_ADDRESS, CREATE_OR_REPLACE, link, address))
    }

    pub(super) fn remove(&self, link: &EthernetSubnet, address: IpAddr) -> io::Result<()> {
        self.request(&address_message(DELETE_ADDRESS, 0, link, address))
    }

    /// Sends an rtnetlink request and reads its acknowledgement, which the kernel has queued by the time
    /// `send` returns.
    fn request(&self, message: &[u8]) -> io::Result<()> {
        let mut ack = [0; 256];
        net::send(&self.netlink, message, SendFlags::empty())?;
        net::recv(&self.netlink, &mut ack, RecvFlags::empty())?;
        match i32::from_ne_bytes([ack[16], ack[17], ack[18], ack[19]]) {
            0 => Ok(()),
            code => Err(io::Error::from_raw_os_error(-code)),
        }
    }
}

/// Encodes an rtnetlink `ifaddrmsg` with its attributes.
fn address_message(kind: u16, flags: u16, link: &EthernetSubnet, address: IpAddr) -> Vec<u8> {
    const REQUEST_AND_ACK: u16 = 5;
    const NO_DAD: u8 = 2;
    let (family, prefix, octets) = match address {
        IpAddr::V4(address) => (2, 32, address.octets().to_vec()),
        IpAddr::V6(address) => (10, 128, address.octets().to_vec()),
    };
    let attribute = |kind: u16, value: &[u8]| {
        [&(value.len() as u16 + 4).to_ne_bytes()[..], &kind.to_ne_bytes(), value].concat()
    };
    let lifetimes = [0, ADDRESS_LIFETIME_SECONDS, 0, 0].map(u32::to_ne_bytes).concat();
    let (index, flags) = (link.address.ifindex() as u32, flags | REQUEST_AND_ACK);
    let (local, peer, cache_info) = (attribute(2, &octets), attribute(1, &octets), attribute(6, &lifetimes));
    let body = [&[family, prefix, NO_DAD, 0][..], &index.to_ne_bytes(), &local, &peer, &cache_info].concat();
    [&(body.len() as u32 + 16).to_ne_bytes()[..], &kind.to_ne_bytes(), &flags.to_ne_bytes(), &[0; 8], &body]
        .concat()
}
