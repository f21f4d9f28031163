//! Encodes Ethernet frames: virtual IP claims, gratuitous ARP (RFC 5227) and unsolicited neighbor
//! advertisements (RFC 4861). It performs no I/O.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub(super) type MacAddress = [u8; 6];

/// The EtherType of claim frames, which IEEE 802 reserves for local use.
pub(super) const CLAIM_ETHER_TYPE: u16 = 0x88b5;
/// The payload prefix that distinguishes virtual IP claim frames from other uses of the EtherType.
const MAGIC: &[u8] = b"kubevip1";
/// The maximum number of addresses in a claim frame, so that it fits the minimum IPv6 MTU.
pub(super) const MAX_ADDRESSES_PER_CLAIM: usize = 72;
const BROADCAST: MacAddress = [0xff; 6];
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
const ICMPV6: u8 = 58;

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
    let from = frame.get(6..12)?.try_into().ok()?;
    let listed = frame.get(14..)?.strip_prefix(MAGIC)?;
    Some((from, listed.as_chunks::<16>().0.iter().map(|octets| IpAddr::from(*octets).to_canonical())))
}

/// Builds a gratuitous ARP request or a neighbor advertisement that maps `address` to the MAC address `from`.
pub(super) fn advertisement(from: MacAddress, address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => gratuitous_arp(from, address),
        IpAddr::V6(address) => neighbor_advertisement(from, address),
    }
}

fn gratuitous_arp(from: MacAddress, address: Ipv4Addr) -> Vec<u8> {
    const REQUEST: [u8; 8] = [0, 1, 8, 0, 6, 4, 0, 1];
    frame(BROADCAST, from, 0x0806, &[&REQUEST, &from, &address.octets(), &[0; 6], &address.octets()])
}

fn neighbor_advertisement(from: MacAddress, address: Ipv6Addr) -> Vec<u8> {
    const OVERRIDE: [u8; 4] = [0x20, 0, 0, 0];
    let source = address.octets();
    let target = ALL_NODES.octets();
    let body = [&OVERRIDE[..], &source, &[2, 1], &from].concat();
    let sum = checksum(&[&source[..], &target, &[0, 32, 0, ICMPV6, 136, 0], &body].concat());
    let header = [0x60, 0, 0, 0, 0, 32, ICMPV6, 255];
    frame([0x33, 0x33, 0, 0, 0, 1], from, 0x86dd, &[&header, &source, &target, &[136, 0], &sum, &body])
}

fn checksum(bytes: &[u8]) -> [u8; 2] {
    let words = bytes.as_chunks::<2>().0.iter().map(|word| u16::from_be_bytes(*word));
    let sum = words.fold(0_u16, |sum, word| {
        let (sum, carry) = sum.overflowing_add(word);
        sum + u16::from(carry)
    });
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
}
