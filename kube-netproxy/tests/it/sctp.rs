//! SCTP through the rules, by packets made by hand: many kernels have no sockets for it, and follow its connections all the same.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::time::Duration;

use kube_netproxy::{Dataplane, Nftables};
use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketType, ipproto, sockopt};
use serde_json::json;

use crate::network::Network;
use crate::objects::{config, rules, service, slice};

/// Begins an association, and agrees to one.
const INIT: u8 = 1;
const INIT_ACK: u8 = 2;
/// By which each side recognises the other.
const TAG: u32 = 7;

/// CRC-32C, without which the kernel takes a packet for damaged.
fn checksum(bytes: &[u8]) -> u32 {
    let step = |crc: u32, _| (crc >> 1) ^ (0x82f6_3b78 & (crc & 1).wrapping_neg());
    !bytes.iter().fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), step))
}

/// A packet with one chunk.
fn packet(source: u16, destination: u16, tag: u32, chunk: u8) -> Vec<u8> {
    let ports = [source.to_be_bytes(), destination.to_be_bytes()].concat();
    // Tag, window, streams each way, and the first number.
    let body = [TAG, 1 << 16, 1 << 16 | 1, 1].map(u32::to_be_bytes).concat();
    let mut bytes = [&ports, &tag.to_be_bytes()[..], &[0; 4], &[chunk, 0, 0, 20], &body].concat();
    let sum = checksum(&bytes);
    bytes[8..12].copy_from_slice(&sum.to_le_bytes());
    bytes
}

struct Peer(OwnedFd);

impl Peer {
    fn new() -> Self {
        let socket =
            net::socket(AddressFamily::INET, SocketType::RAW, Some(ipproto::SCTP)).expect("a raw socket");
        let patience = Some(Duration::from_secs(5));
        sockopt::set_socket_timeout(&socket, sockopt::Timeout::Recv, patience).expect("a timeout");
        Self(socket)
    }

    fn send(&self, to: Ipv4Addr, packet: &[u8]) {
        let to = SocketAddrV4::new(to, 0);
        net::sendto(&self.0, packet, SendFlags::empty(), &to).expect("sent");
    }

    /// The sender, both ports, and the kind of the chunk.
    fn receive(&self) -> (Ipv4Addr, [u16; 2], u8) {
        let mut buffer = [0; 256];
        let (length, _) = net::recv(&self.0, &mut buffer, RecvFlags::empty()).expect("a packet");
        let sender = Ipv4Addr::from(*buffer[12..].first_chunk::<4>().expect("an address"));
        let packet = &buffer[usize::from(buffer[0] & 15) * 4..length];
        let port = |at: usize| u16::from_be_bytes([packet[at], packet[at + 1]]);
        (sender, [port(0), port(2)], packet[12])
    }
}

#[tokio::test]
async fn root_sctp_is_translated_both_ways() {
    let Some(network) = Network::new(1) else { return };
    if !network.node.sh("ls /proc/sys/net/netfilter 2>/dev/null || true").contains("sctp") {
        return test_support::skip("needs SCTP connection tracking");
    }
    let dataplane = network.node.run(|| Nftables::new(config()).expect("netlink"));
    let web = service(json!({"clusterIP": "10.96.0.10", "ports": [{"port": 80, "protocol": "SCTP"}]}));
    dataplane.apply(&rules(&web, Some(&slice("SCTP", 8080, &["10.0.1.2"])))).await.expect("applied");
    let (client, pod) = (network.client.run(Peer::new), network.pods[0].run(Peer::new));
    client.send([10, 96, 0, 10].into(), &packet(5000, 80, 0, INIT));
    let (sender, [source, port], chunk) = pod.receive();
    assert_eq!(
        (sender.to_string().as_str(), port, chunk),
        ("10.0.1.1", 8080, INIT),
        "from outside, so masqueraded"
    );
    pod.send(sender, &packet(8080, source, TAG, INIT_ACK));
    let (sender, ports, chunk) = client.receive();
    assert_eq!((sender.to_string().as_str(), ports, chunk), ("10.96.0.10", [80, 5000], INIT_ACK));
}
