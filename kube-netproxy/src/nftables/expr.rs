//! nftables expressions, the instructions that rules consist of.
//!
//! Expressions operate on sixteen 4-byte registers. A wider value occupies consecutive registers.

use crate::Family;
use crate::netlink::AttributeWriter;

/// An nftables register index, 0 to 15.
pub(super) type Register = u32;

/// Selects a packet's source or destination address.
#[derive(Debug, Clone, Copy)]
pub(super) enum AddressField {
    Source,
    Destination,
}

/// An nftables verdict, which ends the evaluation of a rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict<C> {
    Accept,
    Drop,
    Goto(C),
    Jump(C),
}

/// An operation on a dynamic set, which is updated from the packet path.
#[derive(Debug, Clone, Copy)]
pub(super) enum DynsetOp {
    /// Adds an element to the dynamic set, with the value in register `data`, or resets its timeout to `seconds`.
    Update { data: Register, seconds: u32 },
    /// Deletes the element. The kernel still requires a data register; any initialized register works. `nft`
    /// 1.0.6 crashes on a constant that is longer than the map's value.
    Delete { data: Register },
}

/// An nftables expression.
#[derive(Debug, Clone)]
pub(super) enum Expr {
    /// Loads a constant into a register.
    Immediate(Register, Vec<u8>),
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

const VERDICT_REGISTER: u32 = 0;

/// Loads a map's numeric value for the key into `to`, or skips to the next rule. Also overwrites register `to + 1`.
///
/// The value is copied through the packet mark, which is restored afterwards: `nft` 1.0.6 does not know the
/// size of a map's value, and crashes when listing a rule that uses one as a lookup key.
pub(super) fn lookup_number(key: Register, map: &'static str, to: Register) -> [Expr; 5] {
    let mark = to + 1;
    [Expr::Lookup(key, map, to), Expr::Mark(mark), Expr::SetMark(to), Expr::Mark(to), Expr::SetMark(mark)]
}

fn wire_register(register: Register) -> u32 {
    register + 8
}

/// Encodes a data value nested in an attribute of type `kind`.
pub(super) fn encode_data(out: &mut AttributeWriter<'_>, kind: u16, value: &[u8]) {
    out.nested(kind, |data| data.bytes(1, value));
}

/// Encodes a verdict nested in an attribute of type `kind`.
pub(super) fn encode_verdict(out: &mut AttributeWriter<'_>, kind: u16, verdict: &Verdict<impl AsRef<str>>) {
    let (code, chain) = match verdict {
        Verdict::Accept => (1, None),
        Verdict::Drop => (0, None),
        Verdict::Jump(chain) => (-3_i32, Some(chain)),
        Verdict::Goto(chain) => (-4, Some(chain)),
    };
    out.nested(kind, |data| {
        data.nested(2, |verdict| {
            verdict.put_u32(1, code.cast_unsigned());
            if let Some(chain) = chain {
                verdict.string(2, chain.as_ref());
            }
        });
    });
}

impl Expr {
    pub(super) fn encode(&self, out: &mut AttributeWriter<'_>) {
        out.nested(1, |element| {
            element.string(1, self.name());
            element.nested(2, |body| self.encode_attributes(body));
        });
    }

    fn name(&self) -> &'static str {
        match self {
            Self::Immediate(..) | Self::Verdict(_) => "immediate",
            Self::Address(..) | Self::Port(_) => "payload",
            Self::Protocol(_) | Self::Interface(_) | Self::Mark(_) | Self::SetMark(_) => "meta",
            Self::CtState(_) | Self::CtStatus(_) => "ct",
            Self::AddressType(..) => "fib",
            Self::Bitwise(..) => "bitwise",
            Self::Equal(..) | Self::NotEqual(..) | Self::AtLeast(..) | Self::AtMost(..) => "cmp",
            Self::InNamedSet(..)
            | Self::InSet(..)
            | Self::NotInSet(..)
            | Self::Lookup(..)
            | Self::VerdictMap(..) => "lookup",
            Self::Random { .. } => "numgen",
            Self::Dynamic(..) => "dynset",
            Self::Dnat(..) => "nat",
            Self::Masquerade => "masq",
            Self::Reset | Self::Unreachable(_) => "reject",
        }
    }

    /// Encodes the expression's attributes, numbered as in `linux/netfilter/nf_tables.h`.
    fn encode_attributes(&self, out: &mut AttributeWriter<'_>) {
        match self {
            Self::Immediate(to, value) => {
                out.put_u32(1, wire_register(*to));
                encode_data(out, 2, value);
            }
            Self::Verdict(end) => {
                out.put_u32(1, VERDICT_REGISTER);
                encode_verdict(out, 2, end);
            }
            Self::Address(to, family, side) => {
                let (offset, length) = address_position(*family, *side);
                encode_u32s(out, &[(1, wire_register(*to)), (2, 1), (3, offset), (4, length)]);
            }
            Self::Port(to) => encode_u32s(out, &[(1, wire_register(*to)), (2, 2), (3, 2), (4, 2)]),
            Self::Protocol(to) => encode_u32s(out, &[(2, 16), (1, wire_register(*to))]),
            Self::Interface(to) => encode_u32s(out, &[(2, 6), (1, wire_register(*to))]),
            Self::Mark(to) => encode_u32s(out, &[(2, 3), (1, wire_register(*to))]),
            Self::SetMark(from) => encode_u32s(out, &[(2, 3), (3, wire_register(*from))]),
            Self::CtState(to) => encode_u32s(out, &[(2, 0), (1, wire_register(*to))]),
            Self::CtStatus(to) => encode_u32s(out, &[(2, 2), (1, wire_register(*to))]),
            Self::AddressType(to, side) => {
                let flags = match side {
                    AddressField::Source => 1,
                    AddressField::Destination => 2,
                };
                encode_u32s(out, &[(1, wire_register(*to)), (2, 3), (3, flags)]);
            }
            Self::Bitwise(register, mask, xor) => encode_bitwise(out, *register, mask, xor),
            Self::Equal(from, value) => encode_cmp(out, *from, 0, value),
            Self::NotEqual(from, value) => encode_cmp(out, *from, 1, value),
            Self::AtLeast(from, value) => encode_cmp(out, *from, 5, value),
            Self::AtMost(from, value) => encode_cmp(out, *from, 3, value),
            Self::InNamedSet(key, set) => encode_lookup(out, *key, set, None),
            Self::InSet(key, set) => encode_lookup(out, *key, set, None),
            Self::NotInSet(key, set) => {
                encode_lookup(out, *key, set, None);
                out.put_u32(5, 1);
            }
            Self::Lookup(key, set, to) => encode_lookup(out, *key, set, Some(wire_register(*to))),
            Self::VerdictMap(key, set) => encode_lookup(out, *key, set, Some(VERDICT_REGISTER)),
            Self::Random { to, modulus, offset } => {
                encode_u32s(out, &[(1, wire_register(*to)), (2, *modulus), (3, 1), (4, *offset)])
            }
            Self::Dynamic(key, set, change) => encode_dynset(out, *key, set, *change),
            Self::Dnat(family, address, port) => {
                encode_u32s(
                    out,
                    &[(1, 1), (2, nfproto(*family)), (3, wire_register(*address)), (5, wire_register(*port))],
                );
            }
            // Fully random source ports avoid conntrack insertion failures when many connections start at once.
            Self::Masquerade => out.put_u32(1, 1 << 4),
            Self::Reset => out.put_u32(1, 1),
            Self::Unreachable(family) => {
                out.put_u32(1, 0);
                out.bytes(2, &[port_unreachable(*family)]);
            }
        }
    }
}

/// Returns the `NFPROTO_*` value of an IP family.
pub(super) fn nfproto(family: Family) -> u32 {
    match family {
        Family::V4 => 2,
        Family::V6 => 10,
    }
}

/// Returns the "port unreachable" code of an ICMP or ICMPv6 "destination unreachable" message.
fn port_unreachable(family: Family) -> u8 {
    match family {
        Family::V4 => 3,
        Family::V6 => 4,
    }
}

/// Returns the offset and length of an address in the network header.
fn address_position(family: Family, side: AddressField) -> (u32, u32) {
    match (family, side) {
        (Family::V4, AddressField::Source) => (12, 4),
        (Family::V4, AddressField::Destination) => (16, 4),
        (Family::V6, AddressField::Source) => (8, 16),
        (Family::V6, AddressField::Destination) => (24, 16),
    }
}

fn encode_u32s(out: &mut AttributeWriter<'_>, attributes: &[(u16, u32)]) {
    for (kind, value) in attributes {
        out.put_u32(*kind, *value);
    }
}

fn encode_bitwise(out: &mut AttributeWriter<'_>, register: Register, mask: &[u8], xor: &[u8]) {
    let length = u32::try_from(mask.len()).unwrap_or_default();
    encode_u32s(out, &[(1, wire_register(register)), (2, wire_register(register)), (3, length)]);
    encode_data(out, 4, mask);
    encode_data(out, 5, xor);
}

fn encode_cmp(out: &mut AttributeWriter<'_>, from: Register, operator: u32, value: &[u8]) {
    encode_u32s(out, &[(1, wire_register(from)), (2, operator)]);
    encode_data(out, 3, value);
}

fn encode_lookup(out: &mut AttributeWriter<'_>, key: Register, set: &str, to: Option<u32>) {
    out.string(1, set);
    out.put_u32(2, wire_register(key));
    if let Some(to) = to {
        out.put_u32(3, to);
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
