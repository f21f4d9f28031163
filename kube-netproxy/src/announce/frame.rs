//! Encodes and parses Ethernet frames: virtual IP claims, ARP probes and announcements (RFC 5227), and neighbor
//! solicitations and advertisements (RFC 4861). It performs no I/O.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::Range;

pub(super) type MacAddress = [u8; 6];

/// The length of an Ethernet frame with the usual MTU.
pub(super) const MAX_FRAME_LEN: usize = 1514;
// The parts of an Ethernet frame.
const SOURCE_MAC: Range<usize> = 6..12;
const ETHER_TYPE: Range<usize> = 12..14;
const PAYLOAD_OFFSET: usize = 14;
// Offsets in an IPv6 packet with a neighbor discovery message.
const NEXT_HEADER_OFFSET: usize = 6;
const ICMP_TYPE_OFFSET: usize = 40;
const TARGET_OFFSET: usize = 48;

/// The EtherType of claim frames, which IEEE 802 reserves for local use.
pub(super) const CLAIM_ETHER_TYPE: u16 = 0x88b5;
pub(super) const ARP_ETHER_TYPE: u16 = 0x0806;
pub(super) const IPV6_ETHER_TYPE: u16 = 0x86dd;
/// The payload prefix that distinguishes virtual IP claim frames from other uses of the EtherType.
const MAGIC: &[u8] = b"kubevip1";
/// The maximum number of addresses in a claim frame, so that it fits the minimum IPv6 MTU.
pub(super) const MAX_ADDRESSES_PER_CLAIM: usize = 72;
const BROADCAST: MacAddress = [0xff; 6];
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
const ICMPV6: u8 = 58;
/// The start of an ARP packet for IPv4 over Ethernet, up to its operation.
const ARP_REQUEST: [u8; 8] = [0, 1, 8, 0, 6, 4, 0, 1];
const ARP_REPLY: [u8; 8] = [0, 1, 8, 0, 6, 4, 0, 2];
const NEIGHBOR_SOLICITATION: u8 = 135;
const NEIGHBOR_ADVERTISEMENT: u8 = 136;

/// Returns an address as 16 bytes, with IPv4 in its IPv4-mapped IPv6 form.
pub(super) fn octets(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    }
}

fn frame(to: MacAddress, from: MacAddress, kind: u16, payload: &[&[u8]]) -> Vec<u8> {
    [&to[..], &from, &kind.to_be_bytes(), &payload.concat()].concat()
}

/// Builds a frame in which `from` claims these addresses, at most [`MAX_ADDRESSES_PER_CLAIM`].
pub(super) fn claim(from: MacAddress, addresses: &[IpAddr]) -> Vec<u8> {
    let listed: Vec<u8> = addresses.iter().copied().flat_map(octets).collect();
    frame(BROADCAST, from, CLAIM_ETHER_TYPE, &[MAGIC, &listed])
}

/// Parses a claim frame into its sender and addresses. Padding parses as the unspecified address, which no
/// machine holds.
pub(super) fn parse_claim(frame: &[u8]) -> Option<(MacAddress, impl Iterator<Item = IpAddr>)> {
    let from = frame.get(SOURCE_MAC)?.try_into().ok()?;
    let (listed, _) = frame.get(PAYLOAD_OFFSET..)?.strip_prefix(MAGIC)?.as_chunks::<16>();
    Some((from, listed.iter().map(|octets| IpAddr::from(*octets).to_canonical())))
}

/// Builds a gratuitous ARP request or a neighbor advertisement that maps `address` to the MAC address `from`.
pub(super) fn advertisement(from: MacAddress, address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => arp_request(from, address, address),
        IpAddr::V6(address) => neighbor_advertisement(from, address),
    }
}

/// Builds a question for the owner of `address`. It has no sender address, so it changes no host's neighbor table.
pub(super) fn probe(from: MacAddress, address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => arp_request(from, Ipv4Addr::UNSPECIFIED, address),
        IpAddr::V6(address) => neighbor_solicitation(from, address),
    }
}

/// Parses an ARP reply or a neighbor advertisement into its sender and the address that it answers for.
pub(super) fn parse_answer(frame: &[u8]) -> Option<(MacAddress, IpAddr)> {
    let from = frame.get(SOURCE_MAC)?.try_into().ok()?;
    let kind = u16::from_be_bytes(frame.get(ETHER_TYPE)?.try_into().ok()?);
    let payload = frame.get(PAYLOAD_OFFSET..)?;

    let address = match kind {
        ARP_ETHER_TYPE => {
            let sender = payload.strip_prefix(&ARP_REPLY)?;
            IpAddr::from(*sender.get(size_of::<MacAddress>()..)?.first_chunk::<4>()?)
        }
        IPV6_ETHER_TYPE
            if payload.get(NEXT_HEADER_OFFSET) == Some(&ICMPV6)
                && payload.get(ICMP_TYPE_OFFSET) == Some(&NEIGHBOR_ADVERTISEMENT) =>
        {
            IpAddr::from(*payload.get(TARGET_OFFSET..)?.first_chunk::<16>()?)
        }
        _ => return None,
    };
    Some((from, address))
}

fn arp_request(from: MacAddress, sender: Ipv4Addr, target: Ipv4Addr) -> Vec<u8> {
    let payload = [&ARP_REQUEST[..], &from, &sender.octets(), &[0; 6], &target.octets()];
    frame(BROADCAST, from, ARP_ETHER_TYPE, &payload)
}

fn neighbor_advertisement(from: MacAddress, address: Ipv6Addr) -> Vec<u8> {
    const OVERRIDE: [u8; 4] = [0x20, 0, 0, 0];
    /// The type and the length of the option with the target's MAC address.
    const TARGET_MAC_OPTION: [u8; 2] = [2, 1];

    let body = [&OVERRIDE[..], &address.octets(), &TARGET_MAC_OPTION, &from].concat();
    icmpv6_multicast(from, address, ALL_NODES, NEIGHBOR_ADVERTISEMENT, &body)
}

fn neighbor_solicitation(from: MacAddress, address: Ipv6Addr) -> Vec<u8> {
    let [.., high, low] = address.segments();
    let solicited_nodes = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00 | high, low);
    let body = [&[0; 4][..], &address.octets()].concat();
    icmpv6_multicast(from, Ipv6Addr::UNSPECIFIED, solicited_nodes, NEIGHBOR_SOLICITATION, &body)
}

fn icmpv6_multicast(from: MacAddress, source: Ipv6Addr, group: Ipv6Addr, kind: u8, body: &[u8]) -> Vec<u8> {
    let source = source.octets();
    let group = group.octets();
    let length = u8::try_from(4 + body.len()).unwrap_or(u8::MAX);

    // The checksum also covers a pseudo-header with the addresses, the length and the protocol.
    let sum = checksum(&[&source[..], &group, &[0, length, 0, ICMPV6, kind, 0], body].concat());

    // Neighbor discovery requires a hop limit of 255. A group's MAC address ends in its last four bytes.
    let header = [0x60, 0, 0, 0, 0, length, ICMPV6, 255];
    let to = [0x33, 0x33, group[12], group[13], group[14], group[15]];
    frame(to, from, IPV6_ETHER_TYPE, &[&header, &source, &group, &[kind, 0], &sum, body])
}

/// Computes the Internet checksum (RFC 1071) of an even number of bytes.
fn checksum(bytes: &[u8]) -> [u8; 2] {
    let (words, _) = bytes.as_chunks::<2>();
    let mut sum = 0_u16;
    for word in words {
        let (wrapped, has_carry) = sum.overflowing_add(u16::from_be_bytes(*word));
        sum = wrapped + u16::from(has_carry);
    }
    (!sum).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn virtual_ip_claim_frame_round_trips_and_other_frames_are_ignored() {
        let from = [2; 6];
        let addresses = ["192.0.2.7", "2001:db8::7"].map(|text| text.parse().unwrap());
        let frame = claim(from, &addresses);
        let (sender, read) = parse_claim(&frame).unwrap();
        assert_eq!((sender, read.collect::<Vec<_>>()), (from, addresses.to_vec()));
        for other in [&frame[..20], &advertisement(from, addresses[0]), &[]] {
            assert!(parse_claim(other).is_none());
        }
    }

    #[test]
    fn neighbor_advertisement_has_valid_checksum() {
        let frame = advertisement([2; 6], "2001:db8::7".parse().unwrap());
        assert_eq!(checksum(&[&frame[22..], &[0, 32, 0, ICMPV6]].concat()), [0, 0]);
        assert_eq!(frame.len(), 14 + 40 + 32);
    }

    #[test]
    fn answers_are_told_from_probes() {
        let v4 = IpAddr::from([192, 0, 2, 7]);
        let v6 = "2001:db8::7".parse().unwrap();
        let mut reply = advertisement([2; 6], v4);
        reply[21] = 2;

        assert_eq!(parse_answer(&reply), Some(([2; 6], v4)));
        assert_eq!(parse_answer(&advertisement([2; 6], v6)), Some(([2; 6], v6)));
        for other in [&probe([2; 6], v4)[..], &probe([2; 6], v6), &reply[..30], &[]] {
            assert_eq!(parse_answer(other), None);
        }
    }
}
