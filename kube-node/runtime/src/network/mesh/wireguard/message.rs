//! Encodes and parses the attributes of `linux/wireguard.h`. Numbers are in host byte order.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use kube_netproxy_netlink::attribute::{AttributeWriter, find_attribute, list_items, parse_address};

use super::{PrivateKey, PublicKey, Roaming};
use crate::network::family::octets;

pub(super) const DEVICE_NAME: u16 = 2;
const DEVICE_PRIVATE_KEY: u16 = 3;
const DEVICE_PUBLIC_KEY: u16 = 4;
const DEVICE_LISTEN_PORT: u16 = 6;
const DEVICE_PEERS: u16 = 8;
const PEER_PUBLIC_KEY: u16 = 1;
const PEER_FLAGS: u16 = 3;
const PEER_ENDPOINT: u16 = 4;
const PEER_KEEPALIVE: u16 = 5;
const PEER_ALLOWED_IPS: u16 = 9;
const ALLOWED_IP_FAMILY: u16 = 1;
const ALLOWED_IP_ADDRESS: u16 = 2;
const ALLOWED_IP_PREFIX_LEN: u16 = 3;
const FLAG_REMOVE_PEER: u32 = 1;
const FLAG_REPLACE_ALLOWED_IPS: u32 = 2;
const AF_INET: u16 = 2;
const AF_INET6: u16 = 10;

/// The settings of one peer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::network::mesh) struct WireGuardPeer {
    /// `None` leaves the endpoint to the kernel, which learns it from authenticated packets.
    pub(in crate::network::mesh) endpoint: Option<SocketAddr>,
    /// The destinations that are sent to the peer, and the sources that are accepted from it.
    pub(in crate::network::mesh) allowed_ips: BTreeSet<IpNet>,
    /// The interval of persistent keepalives, or 0 for none.
    pub(in crate::network::mesh) keepalive_seconds: u16,
    /// Overrides `endpoint` across a NAT.
    pub(in crate::network::mesh) roaming: Option<Roaming>,
}

impl WireGuardPeer {
    /// Returns the settings to write, unless the kernel's peer `found` is correct.
    pub(super) fn update_for(&self, found: Option<&Self>) -> Option<Self> {
        let current = found.and_then(|found| found.endpoint);
        let endpoint = self.roaming.as_ref().map_or(self.endpoint, |roaming| roaming.next_endpoint(current));

        let desired = Self { endpoint, ..self.clone() };
        if found.is_some_and(|found| found.satisfies(&desired)) {
            return None;
        }
        Some(desired)
    }

    fn satisfies(&self, desired: &Self) -> bool {
        self.allowed_ips == desired.allowed_ips
            && self.keepalive_seconds == desired.keepalive_seconds
            && (desired.endpoint.is_none() || self.endpoint == desired.endpoint)
    }
}

pub(in crate::network::mesh) type WireGuardPeers = BTreeMap<PublicKey, WireGuardPeer>;

/// The settings of an interface, as the kernel reports them.
#[derive(Default)]
pub(super) struct Device {
    pub(super) private_key: Option<PrivateKey>,
    pub(super) public_key: Option<PublicKey>,
    pub(super) port: u16,
    pub(super) peers: WireGuardPeers,
}

impl Device {
    /// Adds one message of a dump. The peers, and the allowed IPs of one peer, may span several messages.
    pub(super) fn merge(&mut self, attributes: &[u8]) {
        if let Some(key) = array(attributes, DEVICE_PRIVATE_KEY) {
            self.private_key = Some(PrivateKey(key));
        }
        if let Some(key) = array(attributes, DEVICE_PUBLIC_KEY) {
            self.public_key = Some(PublicKey(key));
        }
        if let Some(port) = array(attributes, DEVICE_LISTEN_PORT) {
            self.port = u16::from_ne_bytes(port);
        }

        for attributes in list_items(value(attributes, DEVICE_PEERS)) {
            let Some(key) = array(attributes, PEER_PUBLIC_KEY) else { continue };
            let peer = self.peers.entry(PublicKey(key)).or_default();
            if let Some(endpoint) = parse_endpoint(value(attributes, PEER_ENDPOINT)) {
                peer.endpoint = Some(endpoint);
            }
            if let Some(seconds) = array(attributes, PEER_KEEPALIVE) {
                peer.keepalive_seconds = u16::from_ne_bytes(seconds);
            }
            peer.allowed_ips
                .extend(list_items(value(attributes, PEER_ALLOWED_IPS)).filter_map(parse_allowed_ip));
        }
    }
}

pub(super) fn write_identity(out: &mut AttributeWriter<'_>, key: &PrivateKey, port: u16) {
    out.bytes(DEVICE_PRIVATE_KEY, &key.0);
    out.bytes(DEVICE_LISTEN_PORT, &port.to_ne_bytes());
}

/// Writes the attributes that set a peer or, for `None`, remove it.
pub(super) fn write_peer(out: &mut AttributeWriter<'_>, key: &PublicKey, peer: Option<&WireGuardPeer>) {
    out.nested(DEVICE_PEERS, |list| list.nested(0, |out| write_peer_fields(out, key, peer)));
}

fn write_peer_fields(out: &mut AttributeWriter<'_>, key: &PublicKey, peer: Option<&WireGuardPeer>) {
    out.bytes(PEER_PUBLIC_KEY, &key.0);
    let Some(peer) = peer else {
        out.bytes(PEER_FLAGS, &FLAG_REMOVE_PEER.to_ne_bytes());
        return;
    };

    out.bytes(PEER_FLAGS, &FLAG_REPLACE_ALLOWED_IPS.to_ne_bytes());
    if let Some(endpoint) = peer.endpoint {
        out.bytes(PEER_ENDPOINT, &sockaddr(endpoint));
    }
    out.bytes(PEER_KEEPALIVE, &peer.keepalive_seconds.to_ne_bytes());
    out.nested(PEER_ALLOWED_IPS, |list| {
        for range in &peer.allowed_ips {
            write_allowed_ip(list, range);
        }
    });
}

fn write_allowed_ip(list: &mut AttributeWriter<'_>, range: &IpNet) {
    list.nested(0, |out| {
        out.bytes(ALLOWED_IP_FAMILY, &address_family(range.addr()));
        out.bytes(ALLOWED_IP_ADDRESS, &octets(range.network()));
        out.bytes(ALLOWED_IP_PREFIX_LEN, &[range.prefix_len()]);
    });
}

fn parse_allowed_ip(attributes: &[u8]) -> Option<IpNet> {
    let [prefix_len] = array(attributes, ALLOWED_IP_PREFIX_LEN)?;
    IpNet::new(parse_address(value(attributes, ALLOWED_IP_ADDRESS))?, prefix_len).ok()
}

fn address_family(address: IpAddr) -> [u8; 2] {
    let family = if address.is_ipv4() { AF_INET } else { AF_INET6 };
    family.to_ne_bytes()
}

/// Encodes a `sockaddr_in` or a `sockaddr_in6`. Its port is in network byte order.
fn sockaddr(endpoint: SocketAddr) -> Vec<u8> {
    let mut bytes = address_family(endpoint.ip()).to_vec();
    bytes.extend(endpoint.port().to_be_bytes());

    match endpoint.ip() {
        IpAddr::V4(address) => {
            bytes.extend(address.octets());
            bytes.extend([0_u8; 8]); // sin_zero
        }
        IpAddr::V6(address) => {
            bytes.extend([0_u8; 4]); // sin6_flowinfo
            bytes.extend(address.octets());
            bytes.extend([0_u8; 4]); // sin6_scope_id
        }
    }
    bytes
}

/// Parses a `sockaddr_in` or a `sockaddr_in6`. Returns `None` if it is too short.
fn parse_endpoint(sockaddr: &[u8]) -> Option<SocketAddr> {
    let (family, rest) = sockaddr.split_first_chunk::<2>()?;
    let (port, rest) = rest.split_first_chunk::<2>()?;

    let address = if u16::from_ne_bytes(*family) == AF_INET {
        IpAddr::from(*rest.first_chunk::<4>()?)
    } else {
        let (_flow_info, rest) = rest.split_first_chunk::<4>()?;
        IpAddr::from(*rest.first_chunk::<16>()?)
    };
    Some(SocketAddr::new(address, u16::from_be_bytes(*port)))
}

/// Returns an attribute's value, which is empty if the attribute is missing.
fn value(attributes: &[u8], kind: u16) -> &[u8] {
    let (_attribute, value) = find_attribute(attributes, kind).unwrap_or_default();
    value
}

/// Returns an attribute's value, if it has exactly `N` bytes.
pub(super) fn array<const N: usize>(attributes: &[u8], kind: u16) -> Option<[u8; N]> {
    value(attributes, kind).try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(endpoint: &str, ranges: &[&str]) -> WireGuardPeer {
        WireGuardPeer {
            endpoint: endpoint.parse().ok(),
            allowed_ips: ranges.iter().map(|range| range.parse().unwrap()).collect(),
            keepalive_seconds: 25,
            roaming: None,
        }
    }

    #[test]
    fn wireguard_keeps_a_learned_endpoint_only_if_none_is_desired() {
        let found = peer("192.0.2.11:51871", &["10.1.1.0/24"]);
        assert!(found.satisfies(&found) && found.satisfies(&peer("", &["10.1.1.0/24"])));
        assert!(!found.satisfies(&peer("192.0.2.12:51871", &["10.1.1.0/24"])));
        assert!(!found.satisfies(&peer("", &["10.1.2.0/24"])));
    }

    #[test]
    fn wireguard_dump_is_merged_from_several_messages() {
        let mut device = Device::default();
        let mut first = Vec::new();
        write_identity(&mut AttributeWriter::new(&mut first), &PrivateKey([9; 32]), 51871);
        device.merge(&first);
        for (key, part) in [
            (1, peer("192.0.2.11:51871", &["10.1.1.0/24", "10.1.2.0/24"])),
            (1, peer("", &["10.1.3.0/24"])),
            (2, peer("[2001:db8::11]:51872", &["fd00:1::/64"])),
        ] {
            let mut message = Vec::new();
            write_peer(&mut AttributeWriter::new(&mut message), &PublicKey([key; 32]), Some(&part));
            device.merge(&message);
        }
        assert_eq!((device.port, device.private_key.map(|key| key.0)), (51871, Some([9; 32])));
        let expected = [
            peer("192.0.2.11:51871", &["10.1.1.0/24", "10.1.2.0/24", "10.1.3.0/24"]),
            peer("[2001:db8::11]:51872", &["fd00:1::/64"]),
        ];
        assert_eq!(device.peers.into_values().collect::<Vec<_>>(), expected);
    }
}
