//! Encodes the nftables netlink messages and expressions (`linux/netfilter/nf_tables.h`) that the pod network
//! needs.

mod list;
mod set;

use std::net::IpAddr;

use ipnet::IpNet;
use netlink_packet_core::{DefaultNla, Emitable, NLA_F_NESTED, NetlinkSerializable};

use super::family::{IpFamily, octets};
pub(super) use list::{BaseChain, chains, count_rules, generation, has_rule_comparing};
pub(super) use set::{AddressSet, source_not_in_set};

/// The nfnetlink subsystem ID of nftables, and the message types that delimit a batch.
const NFNL_SUBSYS_NFTABLES: u16 = 10;
const BATCH_BEGIN: u16 = 0x10;
const BATCH_END: u16 = 0x11;
/// The netfilter protocol families `NFPROTO_IPV4` and `NFPROTO_IPV6`.
pub(super) const IPV4: u8 = 2;
pub(super) const IPV6: u8 = 10;
/// The nftables registers: the verdict register and the first two data registers.
const VERDICT_REGISTER: u32 = 0;
const DATA_REGISTER: u32 = 1;
const PORT_REGISTER: u32 = 2;

/// A netfilter hook. Input and forward chains filter packets, and the others do NAT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NetfilterHook {
    Prerouting,
    Input,
    Forward,
    Output,
    Postrouting,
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
        }
    }

    fn number(self) -> u32 {
        match self {
            Self::Prerouting => 0,
            Self::Input => 1,
            Self::Forward => 2,
            Self::Output => 3,
            Self::Postrouting => 4,
        }
    }

    fn chain_type(self) -> &'static str {
        if matches!(self, Self::Input | Self::Forward) { "filter" } else { "nat" }
    }

    /// Returns the chain priority: DNAT runs early and SNAT last.
    fn priority(self) -> i32 {
        match self {
            Self::Prerouting | Self::Output => -100,
            Self::Input | Self::Forward => 0,
            Self::Postrouting => 100,
        }
    }
}

/// A sequence of nftables expressions that forms all or part of a rule.
pub(super) type NftExpressions = Vec<DefaultNla>;

/// An nfnetlink message for nftables.
#[derive(Debug)]
pub(super) struct NftMessage {
    kind: u16,
    family: u8,
    resource: u16,
    attributes: Vec<DefaultNla>,
}

impl NftMessage {
    fn batch_marker(kind: u16) -> Self {
        Self { kind, family: 0, resource: NFNL_SUBSYS_NFTABLES, attributes: Vec::new() }
    }

    pub(super) fn batch_begin() -> Self {
        Self::batch_marker(BATCH_BEGIN)
    }

    pub(super) fn batch_end() -> Self {
        Self::batch_marker(BATCH_END)
    }

    fn new(operation: u16, attributes: Vec<DefaultNla>) -> Self {
        Self { kind: NFNL_SUBSYS_NFTABLES << 8 | operation, family: IPV4, resource: 0, attributes }
    }

    /// Sets the IP family of the table that this message addresses.
    pub(super) fn with_family(self, family: IpFamily) -> Self {
        Self { family: protocol_family(family), ..self }
    }

    pub(super) fn new_table(name: &str) -> Self {
        Self::new(0, vec![text(1, name)])
    }

    pub(super) fn delete_table(name: &str) -> Self {
        Self::new(2, vec![text(1, name)])
    }

    pub(super) fn new_chain(table: &str, hook: NetfilterHook) -> Self {
        let at = [number(1, hook.number()), bytes(2, hook.priority().to_be_bytes())];
        Self::new(3, vec![text(1, table), text(3, hook.name()), nested(4, &at), text(7, hook.chain_type())])
    }

    pub(super) fn new_rule(table: &str, hook: NetfilterHook, expressions: &NftExpressions) -> Self {
        Self::new(6, vec![text(1, table), text(2, hook.name()), nested(4, expressions)])
    }
}

impl NetlinkSerializable for NftMessage {
    fn message_type(&self) -> u16 {
        self.kind
    }

    fn buffer_len(&self) -> usize {
        4 + self.attributes.as_slice().buffer_len()
    }

    fn serialize(&self, buffer: &mut [u8]) {
        let (header, attributes) = buffer.split_at_mut(4);
        let [high, low] = self.resource.to_be_bytes();
        header.copy_from_slice(&[self.family, 0, high, low]);
        self.attributes.as_slice().emit(attributes);
    }
}

fn protocol_family(family: IpFamily) -> u8 {
    if family == IpFamily::V4 { IPV4 } else { IPV6 }
}

fn bytes(kind: u16, value: impl Into<Vec<u8>>) -> DefaultNla {
    DefaultNla::new(kind, value.into())
}

fn number(kind: u16, value: u32) -> DefaultNla {
    bytes(kind, value.to_be_bytes())
}

fn text(kind: u16, value: &str) -> DefaultNla {
    DefaultNla::new(kind, [value.as_bytes(), &[0]].concat())
}

fn nested(kind: u16, inner: &[DefaultNla]) -> DefaultNla {
    let mut value = vec![0; inner.buffer_len()];
    inner.emit(&mut value);
    DefaultNla::new(kind | NLA_F_NESTED, value)
}

/// Encodes one nftables expression from its name and parameters.
fn expression(name: &str, parameters: &[DefaultNla]) -> DefaultNla {
    nested(1, &[text(1, name), nested(2, parameters)])
}

fn value(kind: u16, value: impl Into<Vec<u8>>) -> DefaultNla {
    nested(kind, &[bytes(1, value)])
}

/// Matches if the data register equals `expected`.
fn equals(expected: impl Into<Vec<u8>>) -> DefaultNla {
    expression("cmp", &[number(1, DATA_REGISTER), number(2, 0), value(3, expected)])
}

/// Matches if the data register differs from `excluded`.
fn differs<const N: usize>(excluded: [u8; N]) -> DefaultNla {
    expression("cmp", &[number(1, DATA_REGISTER), number(2, 1), value(3, excluded)])
}

/// Loads the packet's L4 protocol number.
fn protocol() -> DefaultNla {
    const PROTOCOL: u32 = 16;
    expression("meta", &[number(1, DATA_REGISTER), number(2, PROTOCOL)])
}

/// Loads bytes from the network header (base 1) or the transport header (base 2).
fn payload(base: u32, offset: u32, length: u32) -> DefaultNla {
    expression("payload", &[number(1, DATA_REGISTER), number(2, base), number(3, offset), number(4, length)])
}

fn load(register: u32, data: impl Into<Vec<u8>>) -> DefaultNla {
    expression("immediate", &[number(1, register), value(2, data)])
}

fn masked(mask: &[u8]) -> DefaultNla {
    let length = number(3, u32::try_from(mask.len()).unwrap_or_default());
    expression(
        "bitwise",
        &[
            number(1, DATA_REGISTER),
            number(2, DATA_REGISTER),
            length,
            value(4, mask),
            value(5, vec![0; mask.len()]),
        ],
    )
}

/// Loads the packet's source address.
fn source(family: IpFamily) -> DefaultNla {
    if family == IpFamily::V4 { payload(1, 12, 4) } else { payload(1, 8, 16) }
}

/// Loads the packet's destination address.
fn destination(family: IpFamily) -> DefaultNla {
    if family == IpFamily::V4 { payload(1, 16, 4) } else { payload(1, 24, 16) }
}

fn address_in(load: fn(IpFamily) -> DefaultNla, range: IpNet) -> NftExpressions {
    vec![
        load(IpFamily::from_address(range.addr())),
        masked(&octets(range.netmask())),
        equals(octets(range.network())),
    ]
}

/// Matches packets whose source address is in `range`.
pub(super) fn source_in(range: IpNet) -> NftExpressions {
    address_in(source, range)
}

/// Matches packets whose destination address is in `range`.
pub(super) fn destination_in(range: IpNet) -> NftExpressions {
    address_in(destination, range)
}

/// Matches packets whose input interface name starts with `prefix`.
pub(super) fn input_interface_prefix(prefix: &str) -> NftExpressions {
    const INPUT_NAME: u32 = 6;
    let name = nested(3, &[DefaultNla::new(1, prefix.as_bytes().to_vec())]);
    let load = expression("meta", &[number(1, DATA_REGISTER), number(2, INPUT_NAME)]);
    vec![load, expression("cmp", &[number(1, DATA_REGISTER), number(2, 0), name])]
}

/// Matches packets whose connection was not DNATed.
pub(super) fn not_dnated() -> NftExpressions {
    const STATUS: u32 = 2;
    const IPS_DST_NAT: u32 = 1 << 5;
    let load = expression("ct", &[number(1, DATA_REGISTER), number(2, STATUS)]);
    vec![load, masked(&IPS_DST_NAT.to_ne_bytes()), equals([0; 4])]
}

/// Matches packets addressed to this host (FIB type 2, `RTN_LOCAL`).
pub(super) fn destination_is_local() -> NftExpressions {
    const ADDRESS_TYPE: u32 = 3;
    const OF_DESTINATION: u32 = 2;
    let look_up = [number(1, DATA_REGISTER), number(2, ADDRESS_TYPE), number(3, OF_DESTINATION)];
    vec![expression("fib", &look_up), equals(2_u32.to_ne_bytes())]
}

/// Matches packets with the given L4 protocol and destination port.
pub(super) fn to_port(l4_protocol: u8, port: u16) -> NftExpressions {
    vec![protocol(), equals([l4_protocol]), payload(2, 2, 2), equals(port.to_be_bytes())]
}

/// Returns the matches for two consecutive rules that together select all other traffic than `l4_protocol` to
/// `port`: first a different L4 protocol, then a different destination port.
pub(super) fn to_other_port(l4_protocol: u8, port: u16) -> [NftExpressions; 2] {
    [vec![protocol(), differs([l4_protocol])], vec![payload(2, 2, 2), differs(port.to_be_bytes())]]
}

/// The `accept` verdict, which skips the rest of the chain.
pub(super) fn accept() -> NftExpressions {
    verdict(1)
}

/// The `drop` verdict.
pub(super) fn drop_packet() -> NftExpressions {
    verdict(0)
}

fn verdict(code: u32) -> NftExpressions {
    let given = nested(2, &[nested(2, &[number(1, code)])]);
    vec![expression("immediate", &[number(1, VERDICT_REGISTER), given])]
}

/// Masquerades the packet with the address of its output interface.
pub(super) fn masquerade() -> NftExpressions {
    vec![expression("masq", &[])]
}

/// DNATs the packet to `address` and `port`.
pub(super) fn dnat(address: IpAddr, port: u16) -> NftExpressions {
    const DESTINATION: u32 = 1;
    let nat = [
        number(1, DESTINATION),
        number(2, protocol_family(IpFamily::from_address(address)).into()),
        number(3, DATA_REGISTER),
        number(5, PORT_REGISTER),
    ];
    vec![
        load(DATA_REGISTER, octets(address)),
        load(PORT_REGISTER, port.to_be_bytes()),
        expression("nat", &nat),
    ]
}
