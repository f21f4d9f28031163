//! The nftables hooks, matches and actions that the pod network needs.

mod connection;
mod list;
mod mark;
mod set;

use std::net::IpAddr;
use std::ops::RangeInclusive;

use ipnet::IpNet;
use kube_netproxy_netlink::attribute::AttributeWriter;
use kube_netproxy_netlink::expr::{self, AddressField, Comparison, Verdict};
use kube_netproxy_netlink::message::ProtocolFamily;
use kube_netproxy_netlink::table::BaseChainHook;

use super::family::{IpFamily, octets};
pub(super) use connection::{dnated, established, not_dnated, original_destination_in};
pub(super) use list::{BaseChain, TableRules, chains, count_rules, generation, table_handle};
pub(super) use mark::{clear_mark, has_mark, set_mark};
pub(super) use set::{
    AddressSet, KeyType, source_in_set, source_not_in_set, to_port_in_set, write_elements, write_set,
};

pub(super) const IPV4: u8 = ProtocolFamily::Ipv4 as u8;
pub(super) const IPV6: u8 = ProtocolFamily::Ipv6 as u8;
/// The first two 16-byte nftables registers.
const DATA_REGISTER: u32 = 1;
const PORT_REGISTER: u32 = 2;

// The hook numbers of `linux/netfilter.h`.
const NF_INET_PRE_ROUTING: u32 = 0;
const NF_INET_LOCAL_IN: u32 = 1;
const NF_INET_FORWARD: u32 = 2;
const NF_INET_LOCAL_OUT: u32 = 3;
const NF_INET_POST_ROUTING: u32 = 4;

// The standard chain priorities of `linux/netfilter_ipv4.h`.
const NF_IP_PRI_NAT_DST: i32 = -100;
const NF_IP_PRI_FILTER: i32 = 0;
const NF_IP_PRI_NAT_SRC: i32 = 100;

// The attribute types of a `meta` expression (`NFTA_META_*`).
const META_DREG: u16 = 1;
const META_KEY: u16 = 2;
const META_SREG: u16 = 3;

const IPPROTO_ICMP: u8 = 1;
const IPPROTO_ICMPV6: u8 = 58;

/// A netfilter hook with a chain type. Prerouting, output and postrouting chains do NAT, and the others filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NetfilterHook {
    Prerouting,
    Input,
    Forward,
    Output,
    Postrouting,
    PreroutingFilter,
    PostroutingFilter,
}

impl NetfilterHook {
    /// Returns the hook's name, which is also its chain's name.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Prerouting => "prerouting",
            Self::Input => "input",
            Self::Forward => "forward",
            Self::Output => "output",
            Self::Postrouting => "postrouting",
            Self::PreroutingFilter => "prerouting-filter",
            Self::PostroutingFilter => "postrouting-filter",
        }
    }

    /// Returns the hook's chain type, number and priority: DNAT runs early and SNAT last.
    pub(super) fn base_chain(self) -> BaseChainHook {
        let number = match self {
            Self::Prerouting | Self::PreroutingFilter => NF_INET_PRE_ROUTING,
            Self::Input => NF_INET_LOCAL_IN,
            Self::Forward => NF_INET_FORWARD,
            Self::Output => NF_INET_LOCAL_OUT,
            Self::Postrouting | Self::PostroutingFilter => NF_INET_POST_ROUTING,
        };

        match self {
            Self::Prerouting | Self::Output => {
                BaseChainHook { kind: "nat", number, priority: NF_IP_PRI_NAT_DST }
            }
            Self::Postrouting => BaseChainHook { kind: "nat", number, priority: NF_IP_PRI_NAT_SRC },
            Self::Input | Self::Forward | Self::PreroutingFilter | Self::PostroutingFilter => {
                BaseChainHook { kind: "filter", number, priority: NF_IP_PRI_FILTER }
            }
        }
    }
}

/// Encoded nftables expressions that form all or part of a rule.
pub(super) type NftExpressions = Vec<u8>;

pub(super) fn protocol_family(family: IpFamily) -> ProtocolFamily {
    if family == IpFamily::V4 { ProtocolFamily::Ipv4 } else { ProtocolFamily::Ipv6 }
}

fn encode(fill: impl FnOnce(&mut AttributeWriter<'_>)) -> Vec<u8> {
    let mut encoded = Vec::new();
    fill(&mut AttributeWriter::new(&mut encoded));
    encoded
}

fn match_meta(key: u32, operator: Comparison, value: &[u8]) -> NftExpressions {
    encode(|out| {
        expr::numeric(out, "meta", &[(META_DREG, DATA_REGISTER), (META_KEY, key)]);
        expr::compare(out, DATA_REGISTER, operator, value);
    })
}

/// Returns the matches for the L4 protocol and for the destination port.
fn match_port(operator: Comparison, l4_protocol: u8, port: u16) -> [NftExpressions; 2] {
    let port = encode(|out| {
        expr::destination_port(out, DATA_REGISTER);
        expr::compare(out, DATA_REGISTER, operator, &port.to_be_bytes());
    });
    [match_meta(expr::META_L4PROTO, operator, &[l4_protocol]), port]
}

fn compare_masked(out: &mut AttributeWriter<'_>, mask: &[u8], operator: Comparison, value: &[u8]) {
    expr::bitwise(out, DATA_REGISTER, mask, &vec![0; mask.len()]);
    expr::compare(out, DATA_REGISTER, operator, value);
}

fn match_address(field: AddressField, operator: Comparison, range: IpNet) -> NftExpressions {
    encode(|out| {
        expr::address(out, DATA_REGISTER, protocol_family(IpFamily::from_address(range.addr())), field);
        compare_masked(out, &octets(range.netmask()), operator, &octets(range.network()));
    })
}

/// Matches packets whose source address is in `range`.
pub(super) fn source_in(range: IpNet) -> NftExpressions {
    match_address(AddressField::Source, Comparison::Equal, range)
}

pub(super) fn source_not_in(range: IpNet) -> NftExpressions {
    match_address(AddressField::Source, Comparison::NotEqual, range)
}

/// Matches packets whose destination address is in `range`.
pub(super) fn destination_in(range: IpNet) -> NftExpressions {
    match_address(AddressField::Destination, Comparison::Equal, range)
}

pub(super) fn destination_not_in(range: IpNet) -> NftExpressions {
    match_address(AddressField::Destination, Comparison::NotEqual, range)
}

/// Matches packets whose input interface name starts with `prefix`.
pub(super) fn input_interface_prefix(prefix: &str) -> NftExpressions {
    match_meta(expr::META_IIFNAME, Comparison::Equal, prefix.as_bytes())
}

pub(super) fn not_input_interface_prefix(prefix: &str) -> NftExpressions {
    match_meta(expr::META_IIFNAME, Comparison::NotEqual, prefix.as_bytes())
}

pub(super) fn not_output_interface_prefix(prefix: &str) -> NftExpressions {
    match_meta(expr::META_OIFNAME, Comparison::NotEqual, prefix.as_bytes())
}

/// Matches packets that arrive on the interface called `name`.
pub(super) fn input_interface(name: &str) -> NftExpressions {
    match_meta(expr::META_IIFNAME, Comparison::Equal, &padded_name(name))
}

/// Matches packets that leave by the interface called `name`.
pub(super) fn output_interface(name: &str) -> NftExpressions {
    match_meta(expr::META_OIFNAME, Comparison::Equal, &padded_name(name))
}

/// Pads an interface name to `IFNAMSIZ`, since a shorter value matches as a prefix.
fn padded_name(name: &str) -> Vec<u8> {
    name.bytes().chain(std::iter::repeat(0)).take(libc::IFNAMSIZ).collect()
}

/// Matches packets addressed to this host.
pub(super) fn destination_is_local() -> NftExpressions {
    is_local(AddressField::Destination)
}

/// Matches packets from an address of this host.
pub(super) fn source_is_local() -> NftExpressions {
    is_local(AddressField::Source)
}

fn is_local(field: AddressField) -> NftExpressions {
    const RTN_LOCAL: u32 = 2;
    encode(|out| {
        expr::address_type(out, DATA_REGISTER, field);
        expr::compare(out, DATA_REGISTER, Comparison::Equal, &RTN_LOCAL.to_ne_bytes());
    })
}

/// Matches ICMP or ICMPv6.
pub(super) fn icmp(family: IpFamily) -> NftExpressions {
    l4_protocol(if family == IpFamily::V4 { IPPROTO_ICMP } else { IPPROTO_ICMPV6 })
}

/// Matches packets with the given L4 protocol.
pub(super) fn l4_protocol(number: u8) -> NftExpressions {
    match_meta(expr::META_L4PROTO, Comparison::Equal, &[number])
}

/// Matches packets with the given L4 protocol and destination port.
pub(super) fn to_port(l4_protocol: u8, port: u16) -> NftExpressions {
    match_port(Comparison::Equal, l4_protocol, port).concat()
}

/// Matches packets with the given L4 protocol and a destination port in `ports`.
pub(super) fn to_port_range(protocol: u8, ports: &RangeInclusive<u16>) -> NftExpressions {
    if ports.start() == ports.end() {
        return to_port(protocol, *ports.start());
    }
    let in_range = encode(|out| {
        expr::destination_port(out, DATA_REGISTER);
        expr::compare(out, DATA_REGISTER, Comparison::AtLeast, &ports.start().to_be_bytes());
        expr::compare(out, DATA_REGISTER, Comparison::AtMost, &ports.end().to_be_bytes());
    });
    [l4_protocol(protocol), in_range].concat()
}

/// Returns the matches for two consecutive rules that together select all other traffic than `l4_protocol` to
/// `port`: first a different L4 protocol, then a different destination port.
pub(super) fn to_other_port(l4_protocol: u8, port: u16) -> [NftExpressions; 2] {
    match_port(Comparison::NotEqual, l4_protocol, port)
}

/// The `accept` verdict, which skips the rest of the chain.
pub(super) fn accept() -> NftExpressions {
    encode(|out| expr::verdict(out, &Verdict::<&str>::Accept))
}

/// The `drop` verdict.
pub(super) fn drop_packet() -> NftExpressions {
    encode(|out| expr::verdict(out, &Verdict::<&str>::Drop))
}

/// Masquerades the packet with the address of its output interface.
pub(super) fn masquerade() -> NftExpressions {
    encode(|out| expr::numeric(out, "masq", &[]))
}

/// SNATs the packet to `address`.
pub(super) fn snat(address: IpAddr) -> NftExpressions {
    encode(|out| {
        expr::immediate(out, DATA_REGISTER, &octets(address));
        expr::snat(out, protocol_family(IpFamily::from_address(address)), DATA_REGISTER);
    })
}

/// DNATs the packet to `address` and `port`.
pub(super) fn dnat(address: IpAddr, port: u16) -> NftExpressions {
    encode(|out| {
        expr::immediate(out, DATA_REGISTER, &octets(address));
        expr::immediate(out, PORT_REGISTER, &port.to_be_bytes());
        expr::dnat(out, protocol_family(IpFamily::from_address(address)), DATA_REGISTER, PORT_REGISTER);
    })
}
