//! nftables expressions, the instructions that rules consist of.
//!
//! Expressions operate on sixteen 4-byte registers. A wider value occupies consecutive registers.

use kube_netproxy_netlink::attribute::AttributeWriter;
use kube_netproxy_netlink::expr::{self, Comparison, LookupMode};
pub(super) use kube_netproxy_netlink::expr::{AddressField, Verdict};
use kube_netproxy_netlink::message::ProtocolFamily;

use crate::Family;

// The attribute types and values of `linux/netfilter/nf_tables.h` and `nf_nat.h`.
const NFT_REG32_00: u32 = 8;
const NFTA_META_DREG: u16 = 1;
const NFTA_META_KEY: u16 = 2;
const NFTA_META_SREG: u16 = 3;
const NFTA_CT_DREG: u16 = 1;
const NFTA_CT_KEY: u16 = 2;
const NFTA_NG_DREG: u16 = 1;
const NFTA_NG_MODULUS: u16 = 2;
const NFTA_NG_TYPE: u16 = 3;
const NFTA_NG_OFFSET: u16 = 4;
const NFT_NG_RANDOM: u32 = 1;
const NFTA_MASQ_FLAGS: u16 = 1;
const NF_NAT_RANGE_PROTO_RANDOM_FULLY: u32 = 1 << 4;
const NFTA_REJECT_TYPE: u16 = 1;
const NFTA_REJECT_ICMP_CODE: u16 = 2;
const NFT_REJECT_ICMP_UNREACH: u32 = 0;
const NFT_REJECT_TCP_RST: u32 = 1;
const NFTA_DYNSET_SET_NAME: u16 = 1;
const NFTA_DYNSET_OP: u16 = 3;
const NFTA_DYNSET_SREG_KEY: u16 = 4;
const NFTA_DYNSET_SREG_DATA: u16 = 5;
const NFTA_DYNSET_TIMEOUT: u16 = 6;
const NFT_DYNSET_OP_UPDATE: u32 = 1;
const NFT_DYNSET_OP_DELETE: u32 = 2;

/// An nftables register index, 0 to 15.
pub(super) type Register = u32;

/// The register for a value or key that a rule loads, tests, and needs no longer.
pub(super) const SCRATCH: Register = 0;

/// An operation on a dynamic set, which is updated from the packet path.
#[derive(Debug, Clone, Copy)]
pub(super) enum DynsetOp {
    /// Adds an element to the dynamic set, with the value in register `data`, or resets its timeout to `seconds`.
    Update { data: Register, seconds: u32 },
    /// Deletes the element. The kernel still requires a data register, and `nft` that it has the map's type.
    Delete { data: Register },
}

/// An nftables expression.
#[derive(Debug, Clone)]
pub(super) enum Expr {
    /// Ends the rule with a verdict.
    Verdict(Verdict<String>),
    /// Loads an address from the network header.
    Address(Register, Family, AddressField),
    /// Loads the destination port.
    Port(Register),
    /// Loads the transport protocol.
    Protocol(Register),
    /// Loads the input interface name (16 bytes).
    Interface(Register),
    /// Loads the packet mark.
    Mark(Register),
    /// Sets the packet mark from a register.
    SetMark(Register),
    /// Loads the packet's priority, which comes from its socket's `SO_PRIORITY`.
    Priority(Register),
    /// Loads the TTL or hop limit.
    Ttl(Register, Family),
    /// Sets the TTL or hop limit. Overwrites the register.
    SetTtl(Register, Family, u8),
    /// Loads the packet's direction in its connection (`ct direction`).
    CtDirection(Register),
    /// Loads the conntrack state (`ct state`).
    CtState(Register),
    /// Loads the conntrack status (`ct status`).
    CtStatus(Register),
    /// Loads the FIB type of an address; 2 is `RTN_LOCAL`.
    AddressType(Register, AddressField),
    /// Computes `register = register & mask ^ xor`.
    Bitwise(Register, Vec<u8>, Vec<u8>),
    /// Matches if the register equals the value.
    Equal(Register, Vec<u8>),
    /// Matches if the register differs from the value.
    NotEqual(Register, Vec<u8>),
    /// Matches if the register is greater than or equal to the value.
    AtLeast(Register, Vec<u8>),
    /// Matches if the register is less than or equal to the value.
    AtMost(Register, Vec<u8>),
    /// Matches if the key is in a set whose name is computed at run time.
    InNamedSet(Register, String),
    /// Matches if the key is in the set.
    InSet(Register, &'static str),
    /// Matches if the key is not in the set.
    NotInSet(Register, &'static str),
    /// Loads the map's value for the key, or skips to the next rule if there is none.
    Lookup(Register, &'static str, Register),
    /// Applies the verdict map's verdict for the key, if there is one.
    VerdictMap(Register, &'static str),
    /// Loads a random number below `modulus`, plus `offset`.
    Random { to: Register, modulus: u32, offset: u32 },
    /// Updates a dynamic set from the packet path.
    Dynamic(Register, &'static str, DynsetOp),
    /// DNATs to the address and port in the given registers.
    Dnat(Family, Register, Register),
    /// SNATs to the outgoing interface's address.
    Masquerade,
    /// Rejects with a TCP reset.
    Reset,
    /// Rejects with ICMP "port unreachable".
    Unreachable(Family),
}

/// Loads a map's numeric value for the key into `to`, or skips to the next rule. Also overwrites register `to + 1`.
pub(super) fn lookup_number(key: Register, map: &'static str, to: Register) -> [Expr; 5] {
    as_mark(Expr::Lookup(key, map, to), to)
}

/// Runs `load`, and copies its number in register `to` through the packet mark, which is then restored from `to + 1`.
///
/// `nft` thus takes the number for a mark, the type that the maps have. Version 1.0.6 crashes when it lists a map's
/// value as a key, and refuses to load a random number as one.
pub(super) fn as_mark(load: Expr, to: Register) -> [Expr; 5] {
    let mark = to + 1;
    [load, Expr::Mark(mark), Expr::SetMark(to), Expr::Mark(to), Expr::SetMark(mark)]
}

/// Applies the verdict that a map has for one of the packet's addresses, if there is one.
pub(super) fn verdict_by_address(family: Family, side: AddressField, map: &'static str) -> [Expr; 2] {
    [Expr::Address(SCRATCH, family, side), Expr::VerdictMap(SCRATCH, map)]
}

/// Returns the number of registers that an IP address occupies.
pub(super) fn address_width(family: Family) -> u32 {
    match family {
        Family::V4 => 1,
        Family::V6 => 4,
    }
}

/// Converts an index to the kernel's number for that register. The numbers below `NFT_REG32_00` name the wide ones.
fn wire(register: &Register) -> u32 {
    NFT_REG32_00 + register
}

impl Expr {
    pub(super) fn encode(&self, out: &mut AttributeWriter<'_>) {
        match self {
            Self::Verdict(verdict) => expr::verdict(out, verdict),
            Self::Address(to, family, side) => expr::address(out, wire(to), nfproto(*family), *side),
            Self::Port(to) => expr::destination_port(out, wire(to)),
            Self::Protocol(to) => load_meta(out, expr::META_L4PROTO, to),
            Self::Interface(to) => load_meta(out, expr::META_IIFNAME, to),
            Self::Mark(to) => load_meta(out, expr::META_MARK, to),
            Self::SetMark(from) => {
                expr::numeric(out, "meta", &[(NFTA_META_KEY, expr::META_MARK), (NFTA_META_SREG, wire(from))]);
            }
            Self::Priority(to) => load_meta(out, expr::META_PRIORITY, to),
            Self::Ttl(to, family) => expr::ttl(out, wire(to), nfproto(*family)),
            Self::SetTtl(scratch, family, ttl) => expr::set_ttl(out, wire(scratch), nfproto(*family), *ttl),
            Self::CtDirection(to) => load_conntrack(out, expr::CT_DIRECTION, to),
            Self::CtState(to) => load_conntrack(out, expr::CT_STATE, to),
            Self::CtStatus(to) => load_conntrack(out, expr::CT_STATUS, to),
            Self::AddressType(to, side) => expr::address_type(out, wire(to), *side),
            Self::Bitwise(register, mask, xor) => expr::bitwise(out, wire(register), mask, xor),
            Self::Equal(from, value) => expr::compare(out, wire(from), Comparison::Equal, value),
            Self::NotEqual(from, value) => expr::compare(out, wire(from), Comparison::NotEqual, value),
            Self::AtLeast(from, value) => expr::compare(out, wire(from), Comparison::AtLeast, value),
            Self::AtMost(from, value) => expr::compare(out, wire(from), Comparison::AtMost, value),
            Self::InNamedSet(key, set) => expr::lookup(out, wire(key), set, LookupMode::Present),
            Self::InSet(key, set) => expr::lookup(out, wire(key), set, LookupMode::Present),
            Self::NotInSet(key, set) => expr::lookup(out, wire(key), set, LookupMode::Absent),
            Self::Lookup(key, set, to) => expr::lookup(out, wire(key), set, LookupMode::Load(wire(to))),
            Self::VerdictMap(key, set) => {
                expr::lookup(out, wire(key), set, LookupMode::Load(expr::VERDICT_REGISTER));
            }
            Self::Random { to, modulus, offset } => expr::expression(out, "numgen", |out| {
                out.put_u32(NFTA_NG_DREG, wire(to));
                out.put_u32(NFTA_NG_MODULUS, *modulus);
                out.put_u32(NFTA_NG_TYPE, NFT_NG_RANDOM);
                out.put_u32(NFTA_NG_OFFSET, *offset);
            }),
            Self::Dynamic(key, set, change) => {
                expr::expression(out, "dynset", |out| encode_dynset(out, *key, set, *change));
            }
            Self::Dnat(family, address, port) => expr::dnat(out, nfproto(*family), wire(address), wire(port)),
            // Fully random source ports avoid conntrack insertion failures when many connections start at once.
            Self::Masquerade => {
                expr::numeric(out, "masq", &[(NFTA_MASQ_FLAGS, NF_NAT_RANGE_PROTO_RANDOM_FULLY)])
            }
            Self::Reset => expr::numeric(out, "reject", &[(NFTA_REJECT_TYPE, NFT_REJECT_TCP_RST)]),
            Self::Unreachable(family) => expr::expression(out, "reject", |out| {
                out.put_u32(NFTA_REJECT_TYPE, NFT_REJECT_ICMP_UNREACH);
                out.bytes(NFTA_REJECT_ICMP_CODE, &[port_unreachable(*family)]);
            }),
        }
    }
}

fn load_meta(out: &mut AttributeWriter<'_>, key: u32, to: &Register) {
    expr::numeric(out, "meta", &[(NFTA_META_KEY, key), (NFTA_META_DREG, wire(to))]);
}

fn load_conntrack(out: &mut AttributeWriter<'_>, key: u32, to: &Register) {
    expr::numeric(out, "ct", &[(NFTA_CT_KEY, key), (NFTA_CT_DREG, wire(to))]);
}

pub(super) fn nfproto(family: Family) -> ProtocolFamily {
    match family {
        Family::V4 => ProtocolFamily::Ipv4,
        Family::V6 => ProtocolFamily::Ipv6,
    }
}

/// Returns the "port unreachable" code of an ICMP or ICMPv6 "destination unreachable" message.
fn port_unreachable(family: Family) -> u8 {
    match family {
        Family::V4 => 3,
        Family::V6 => 4,
    }
}

fn encode_dynset(out: &mut AttributeWriter<'_>, key: Register, set: &str, change: DynsetOp) {
    let (operation, data) = match change {
        DynsetOp::Update { data, .. } => (NFT_DYNSET_OP_UPDATE, data),
        DynsetOp::Delete { data } => (NFT_DYNSET_OP_DELETE, data),
    };
    out.string(NFTA_DYNSET_SET_NAME, set);
    out.put_u32(NFTA_DYNSET_OP, operation);
    out.put_u32(NFTA_DYNSET_SREG_KEY, wire(&key));
    out.put_u32(NFTA_DYNSET_SREG_DATA, wire(&data));

    if let DynsetOp::Update { seconds, .. } = change {
        let milliseconds = u64::from(seconds) * 1000;
        out.put_u64(NFTA_DYNSET_TIMEOUT, milliseconds);
    }
}
