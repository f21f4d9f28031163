//! Tests of SCTP Services with hand-built packets, since many kernels track SCTP connections but have no SCTP
//! sockets.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::time::Duration;

use kube_netproxy::{Dataplane, Nftables};
use rustix::io::retry_on_intr;
use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketType, ipproto, sockopt};
use serde_json::json;

use crate::network::TestNetwork;
use crate::objects::{config, rules, service, slice};

/// SCTP chunk types that start an association (`INIT`) and accept it (`INIT_ACK`).
const INIT: u8 = 1;
const INIT_ACK: u8 = 2;
/// The SCTP verification tag that both sides use.
const VERIFICATION_TAG: u32 = 7;

/// Builds an SCTP packet with a single chunk.
fn packet(source: u16, destination: u16, tag: u32, chunk: u8) -> Vec<u8> {
    let ports = [source.to_be_bytes(), destination.to_be_bytes()].concat();
    // The SCTP chunk body: initiate tag, receiver window, outbound and inbound stream counts, and initial TSN.
    let body = [VERIFICATION_TAG, 1 << 16, 1 << 16 | 1, 1].map(u32::to_be_bytes).concat();
    let mut bytes = [&ports, &tag.to_be_bytes()[..], &[0; 4], &[chunk, 0, 0, 20], &body].concat();
    let sum = crc32c::crc32c(&bytes);
    bytes[8..12].copy_from_slice(&sum.to_le_bytes());
    bytes
}

struct SctpPeer(OwnedFd);

impl SctpPeer {
    fn new() -> Self {
        let socket =
            net::socket(AddressFamily::INET, SocketType::RAW, Some(ipproto::SCTP)).expect("a raw socket");
        let recv_timeout = Some(Duration::from_secs(5));
        sockopt::set_socket_timeout(&socket, sockopt::Timeout::Recv, recv_timeout).expect("a timeout");
        Self(socket)
    }

    fn send(&self, to: Ipv4Addr, packet: &[u8]) {
        let to = SocketAddrV4::new(to, 0);
        net::sendto(&self.0, packet, SendFlags::empty(), &to).expect("sent");
    }

    /// Receives a packet and returns its source address, its source and destination ports, and its chunk type.
    fn receive(&self) -> (Ipv4Addr, [u16; 2], u8) {
        let mut buffer = [0; 256];
        let (length, _) =
            retry_on_intr(|| net::recv(&self.0, &mut buffer, RecvFlags::empty())).expect("a packet");
        let sender = Ipv4Addr::from(*buffer[12..].first_chunk::<4>().expect("an address"));
        let packet = &buffer[usize::from(buffer[0] & 15) * 4..length];
        let port = |offset: usize| u16::from_be_bytes([packet[offset], packet[offset + 1]]);
        (sender, [port(0), port(2)], packet[12])
    }
}

#[tokio::test]
async fn as_root_sctp_service_is_translated_in_both_directions() {
    let Some(network) = TestNetwork::new(1) else { return };
    if !network.node.sh("ls /proc/sys/net/netfilter 2>/dev/null || true").contains("sctp") {
        return test_support::skip("needs SCTP connection tracking");
    }
    let dataplane = network.node.run(|| Nftables::new(config()).expect("netlink"));
    let web = service(json!({"clusterIP": "10.96.0.10", "ports": [{"port": 80, "protocol": "SCTP"}]}));
    dataplane.apply(&rules(&web, Some(&slice("SCTP", 8080, &["10.0.1.2"])))).await.expect("applied");
    let client = network.client.run(SctpPeer::new);
    let pod = network.pods[0].run(SctpPeer::new);
    client.send([10, 96, 0, 10].into(), &packet(5000, 80, 0, INIT));
    let (sender, [source, port], chunk) = pod.receive();
    assert_eq!(
        (sender.to_string().as_str(), port, chunk),
        ("10.0.1.1", 8080, INIT),
        "from outside, so masqueraded"
    );
    pod.send(sender, &packet(8080, source, VERIFICATION_TAG, INIT_ACK));
    let (sender, ports, chunk) = client.receive();
    assert_eq!((sender.to_string().as_str(), ports, chunk), ("10.96.0.10", [80, 5000], INIT_ACK));
}
