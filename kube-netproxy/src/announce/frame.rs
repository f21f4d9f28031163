//! Ethernet frames: claims, gratuitous ARP (RFC 5227) and unsolicited neighbor advertisements (RFC 4861). Pure.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub(super) type Mac = [u8; 6];

/// The EtherType of claims, which IEEE 802 sets aside for local use.
pub(super) const CLAIMS: u16 = 0x88b5;
/// Tells claims from other uses of that type.
const MAGIC: &[u8] = b"kubevip1";
/// As many addresses as fit the smallest MTU of IPv6.
pub(super) const PER_CLAIM: usize = 72;
const BROADCAST: Mac = [0xff; 6];
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
const ICMPV6: u8 = 58;

/// IPv4 addresses are mapped.
pub(super) fn octets(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    }
}

fn frame(to: Mac, from: Mac, kind: u16, payload: &[&[u8]]) -> Vec<u8> {
    [&to[..], &from, &kind.to_be_bytes(), &payload.concat()].concat()
}

/// Says that `from` holds these addresses, at most [`PER_CLAIM`].
pub(super) fn claim(from: Mac, addresses: &[IpAddr]) -> Vec<u8> {
    let listed: Vec<u8> = addresses.iter().copied().flat_map(octets).collect();
    frame(BROADCAST, from, CLAIMS, &[MAGIC, &listed])
}

/// Who claims which addresses. Padding reads as the unspecified address, which nobody holds.
pub(super) fn read_claim(frame: &[u8]) -> Option<(Mac, impl Iterator<Item = IpAddr>)> {
    let (from, listed) = (frame.get(6..12)?.try_into().ok()?, frame.get(14..)?.strip_prefix(MAGIC)?);
    Some((from, listed.as_chunks::<16>().0.iter().map(|octets| IpAddr::from(*octets).to_canonical())))
}

/// Tells all neighbors that `address` is at `from`.
pub(super) fn advertisement(from: Mac, address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => gratuitous_arp(from, address),
        IpAddr::V6(address) => neighbor_advertisement(from, address),
    }
}

fn gratuitous_arp(from: Mac, address: Ipv4Addr) -> Vec<u8> {
    const REQUEST: [u8; 8] = [0, 1, 8, 0, 6, 4, 0, 1];
    frame(BROADCAST, from, 0x0806, &[&REQUEST, &from, &address.octets(), &[0; 6], &address.octets()])
}

fn neighbor_advertisement(from: Mac, address: Ipv6Addr) -> Vec<u8> {
    const OVERRIDE: [u8; 4] = [0x20, 0, 0, 0];
    let (source, target) = (address.octets(), ALL_NODES.octets());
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
    fn a_claim_is_read_back_and_other_frames_are_not() {
        let (from, addresses) = ([2; 6], ["192.0.2.7", "2001:db8::7"].map(|text| text.parse().unwrap()));
        let frame = claim(from, &addresses);
        let (sender, read) = read_claim(&frame).unwrap();
        assert_eq!((sender, read.collect::<Vec<_>>()), (from, addresses.to_vec()));
        for other in [&frame[..20], &advertisement(from, addresses[0]), &[]] {
            assert!(read_claim(other).is_none());
        }
    }

    #[test]
    fn an_advertisement_sums_to_zero() {
        let frame = advertisement([2; 6], "2001:db8::7".parse().unwrap());
        assert_eq!(checksum(&[&frame[22..], &[0, 32, 0, ICMPV6]].concat()), [0, 0]);
        assert_eq!(frame.len(), 14 + 40 + 32);
    }
}
