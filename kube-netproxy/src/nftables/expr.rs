//! nftables expressions, the instructions that rules consist of.
//!
//! Expressions operate on sixteen 4-byte registers. A wider value occupies consecutive registers.

use kube_netproxy_netlink::attribute::AttributeWriter;
use kube_netproxy_netlink::expr::{self, Comparison, LookupMode, encode_u32s};
pub(super) use kube_netproxy_netlink::expr::{AddressField, Verdict};
use kube_netproxy_netlink::message::ProtocolFamily;

use crate::Family;

/// An nftables register index, 0 to 15.
pub(super) type Register = u32;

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

fn wire_register(register: Register) -> u32 {
    register + 8
}

impl Expr {
    pub(super) fn encode(&self, out: &mut AttributeWriter<'_>) {
        let wire = |register: &Register| wire_register(*register);
        match self {
            Self::Verdict(verdict) => expr::verdict(out, verdict),
            Self::Address(to, family, side) => expr::address(out, wire(to), nfproto(*family), *side),
            Self::Port(to) => expr::destination_port(out, wire(to)),
            Self::Protocol(to) => expr::numeric(out, "meta", &[(2, expr::META_L4PROTO), (1, wire(to))]),
            Self::Interface(to) => expr::numeric(out, "meta", &[(2, expr::META_IIFNAME), (1, wire(to))]),
            Self::Mark(to) => expr::numeric(out, "meta", &[(2, expr::META_MARK), (1, wire(to))]),
            Self::SetMark(from) => expr::numeric(out, "meta", &[(2, expr::META_MARK), (3, wire(from))]),
            Self::Priority(to) => expr::numeric(out, "meta", &[(2, expr::META_PRIORITY), (1, wire(to))]),
            Self::Ttl(to, family) => expr::ttl(out, wire(to), nfproto(*family)),
            Self::SetTtl(scratch, family, ttl) => expr::set_ttl(out, wire(scratch), nfproto(*family), *ttl),
            Self::CtDirection(to) => expr::numeric(out, "ct", &[(2, expr::CT_DIRECTION), (1, wire(to))]),
            Self::CtState(to) => expr::numeric(out, "ct", &[(2, expr::CT_STATE), (1, wire(to))]),
            Self::CtStatus(to) => expr::numeric(out, "ct", &[(2, expr::CT_STATUS), (1, wire(to))]),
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
                expr::lookup(out, wire(key), set, LookupMode::Load(expr::VERDICT_REGISTER))
            }
            Self::Random { to, modulus, offset } => {
                expr::numeric(out, "numgen", &[(1, wire(to)), (2, *modulus), (3, 1), (4, *offset)])
            }
            Self::Dynamic(key, set, change) => {
                expr::expression(out, "dynset", |out| encode_dynset(out, *key, set, *change))
            }
            Self::Dnat(family, address, port) => expr::dnat(out, nfproto(*family), wire(address), wire(port)),
            // Fully random source ports avoid conntrack insertion failures when many connections start at once.
            Self::Masquerade => expr::numeric(out, "masq", &[(1, 1 << 4)]),
            Self::Reset => expr::numeric(out, "reject", &[(1, 1)]),
            Self::Unreachable(family) => expr::expression(out, "reject", |out| {
                out.put_u32(1, 0);
                out.bytes(2, &[port_unreachable(*family)]);
            }),
        }
    }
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
    out.string(1, set);
    match change {
        DynsetOp::Update { data, seconds } => {
            encode_u32s(out, &[(3, 1), (4, wire_register(key)), (5, wire_register(data))]);
            out.put_u64(6, u64::from(seconds) * 1000);
        }
        DynsetOp::Delete { data } => {
            encode_u32s(out, &[(3, 2), (4, wire_register(key)), (5, wire_register(data))])
        }
    }
}
