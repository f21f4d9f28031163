//! Probes the paths to other nodes with ICMP echo requests.
//!
//! A probe is addressed from one pod CIDR to another, so a network treats it like pod traffic. The other node's
//! kernel answers, also while its process restarts. An answer proves both directions of the path.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::time::Duration;

use futures::future::join_all;
use ipnet::IpNet;
use rustix::net::{self, AddressFamily, SendFlags, SocketFlags, SocketType, ipproto, sockopt};
use tokio::net::UdpSocket;
use tokio::time::{sleep, timeout};

use super::MeshConfig;
use super::health::Path;
use crate::network::netlink::run_in_netns;

/// The echo identifier, sequence number and payload, which a reply repeats.
const ECHO_BODY: [u8; 12] = *b"km\0\0kubemesh";
/// The position of the checksum in an ICMP message, after the type and the code and before the body.
const CHECKSUM_FIELD: std::ops::Range<usize> = 2..4;
const ECHO_BYTES: usize = CHECKSUM_FIELD.end + ECHO_BODY.len();
/// The size of the socket buffers, in bytes. It holds a round to several thousand nodes.
const BUFFER_SIZE: usize = 4 << 20;
/// The ICMP and ICMPv6 message types.
const ECHO_REQUEST_V4: u8 = 8;
const ECHO_REPLY_V4: u8 = 0;
const ECHO_REQUEST_V6: u8 = 128;
const ECHO_REPLY_V6: u8 = 129;

/// A probe of one path to one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Probe {
    pub(super) node: String,
    pub(super) path: Path,
    pub(super) from: IpAddr,
    pub(super) to: IpAddr,
}

/// Returns a node's address for probes of `path`. No pod gets the first or the last address of a CIDR. With one
/// address for each path, routes can pin both the request and the reply to the path that is not in use.
pub(super) fn address(pod_cidr: IpNet, path: Path) -> IpAddr {
    if path == Path::Tunnel { pod_cidr.network() } else { pod_cidr.broadcast() }
}

/// Waits for `delay`, sends the probes, and returns the addresses that answer within the timeout. Never
/// completes if there are no probes.
pub(super) async fn round(config: &MeshConfig, probes: Vec<Probe>, delay: Duration) -> BTreeSet<IpAddr> {
    if probes.is_empty() {
        return std::future::pending().await;
    }
    sleep(delay).await;
    // Tunnel probes go first. ARP takes its sender address from the waiting packet, and a network that checks
    // addresses accepts only the node IP.
    let mut by_source = BTreeMap::<_, Vec<_>>::new();
    for probe in &probes {
        by_source.entry((probe.path, probe.from)).or_default().push(probe.to);
    }
    let pings = by_source.into_iter().map(|((_, from), targets)| ping(config, from, targets));

    // The sleep keeps a round whose sockets fail at once from being repeated in a busy loop.
    let (answered, ()) = tokio::join!(join_all(pings), sleep(config.probe_timeout));
    answered.into_iter().flatten().collect()
}

async fn ping(config: &MeshConfig, from: IpAddr, targets: Vec<IpAddr>) -> BTreeSet<IpAddr> {
    let mut answered = BTreeSet::new();
    let socket = match send_requests(config, from, &targets) {
        Ok(socket) => socket,
        Err(error) => {
            tracing::debug!(%error, %from, "failed to send probes");
            return answered;
        }
    };

    let targets: BTreeSet<_> = targets.into_iter().collect();
    let mut buffer = [0; 128];
    let receive = async {
        while let Ok((length, source)) = socket.recv_from(&mut buffer).await {
            if is_reply(from, &buffer[..length]) && targets.contains(&source.ip()) {
                answered.insert(source.ip());
            }
        }
    };
    // The timeout is the normal end. Whatever has not answered by then counts as lost.
    let _ = timeout(config.probe_timeout, receive).await;
    answered
}

/// Returns a raw socket that has sent the requests. tokio has no type for one, but it reads like a UDP socket.
fn send_requests(config: &MeshConfig, from: IpAddr, targets: &[IpAddr]) -> io::Result<UdpSocket> {
    let socket = match &config.host_netns {
        Some(netns) => run_in_netns(netns, || open(from)),
        None => open(from),
    }?;
    for to in targets {
        // A request that cannot be sent, for example for lack of a route, is one without an answer.
        let _ = net::sendto(&socket, &request(from), SendFlags::empty(), &SocketAddr::new(*to, 0));
    }
    UdpSocket::from_std(socket.into())
}

fn open(address: IpAddr) -> io::Result<OwnedFd> {
    let (family, protocol) = if address.is_ipv4() {
        (AddressFamily::INET, ipproto::ICMP)
    } else {
        (AddressFamily::INET6, ipproto::ICMPV6)
    };
    let socket = net::socket_with(
        family,
        SocketType::RAW,
        SocketFlags::CLOEXEC | SocketFlags::NONBLOCK,
        Some(protocol),
    )?;
    if address.is_ipv6() {
        // IPv6 does not count an address that only has a local route as the host's own.
        sockopt::set_ipv6_freebind(&socket, true)?;
    }
    // The default sizes do for small clusters, and root in a user namespace cannot exceed them.
    let _ = sockopt::set_socket_recv_buffer_size_force(&socket, BUFFER_SIZE);
    let _ = sockopt::set_socket_send_buffer_size_force(&socket, BUFFER_SIZE);
    net::bind(&socket, &SocketAddr::new(address, 0))?;
    Ok(socket)
}

/// Builds an echo request. For ICMPv6, the kernel overwrites the checksum.
fn request(from: IpAddr) -> Vec<u8> {
    let kind = if from.is_ipv4() { ECHO_REQUEST_V4 } else { ECHO_REQUEST_V6 };

    // The code is zero, and so is the checksum while it is being computed.
    let mut packet = vec![kind, 0, 0, 0];
    packet.extend_from_slice(&ECHO_BODY);
    let checksum = internet_checksum(&packet);
    packet[CHECKSUM_FIELD].copy_from_slice(&checksum.to_be_bytes());
    packet
}

/// Computes the checksum of RFC 1071 for a packet of even length.
fn internet_checksum(packet: &[u8]) -> u16 {
    let (words, _) = packet.as_chunks::<2>();
    let sum: u32 = words.iter().map(|word| u32::from(u16::from_be_bytes(*word))).sum();

    // Ones' complement addition of 16-bit words is addition modulo 0xffff.
    !((sum % 0xffff) as u16)
}

/// Returns whether a packet is the reply to a probe. It is matched from its end, because an IPv4 socket also
/// delivers the IP header.
fn is_reply(own: IpAddr, packet: &[u8]) -> bool {
    let reply_kind = if own.is_ipv4() { ECHO_REPLY_V4 } else { ECHO_REPLY_V6 };
    let Some([kind, _code, _, _, body @ ..]) = packet.last_chunk::<ECHO_BYTES>() else { return false };
    *kind == reply_kind && *body == ECHO_BODY
}
