//! Encoders of nftables expressions. Registers and attributes are numbered as in `linux/netfilter/nf_tables.h`.

use crate::attribute::AttributeWriter;
use crate::message::ProtocolFamily;

pub const VERDICT_REGISTER: u32 = 0;
/// Keys of the `meta` expression (`NFT_META_*`).
pub const META_PRIORITY: u32 = 2;
pub const META_MARK: u32 = 3;
pub const META_IIFNAME: u32 = 6;
pub const META_OIFNAME: u32 = 7;
pub const META_L4PROTO: u32 = 16;
/// Keys of the `ct` expression (`NFT_CT_*`).
pub const CT_STATE: u32 = 0;
pub const CT_DIRECTION: u32 = 1;
pub const CT_STATUS: u32 = 2;

// Attribute types (`NFTA_*`).
const BITWISE_SREG: u16 = 1;
const BITWISE_DREG: u16 = 2;
const BITWISE_LEN: u16 = 3;
const BITWISE_MASK: u16 = 4;
const BITWISE_XOR: u16 = 5;
const CMP_SREG: u16 = 1;
const CMP_OP: u16 = 2;
const CMP_DATA: u16 = 3;
const DATA_VALUE: u16 = 1;
const DATA_VERDICT: u16 = 2;
const EXPR_NAME: u16 = 1;
const EXPR_DATA: u16 = 2;
const FIB_DREG: u16 = 1;
const FIB_RESULT: u16 = 2;
const FIB_FLAGS: u16 = 3;
const IMMEDIATE_DREG: u16 = 1;
const IMMEDIATE_DATA: u16 = 2;
const LIST_ELEM: u16 = 1;
const LOOKUP_SET: u16 = 1;
const LOOKUP_SREG: u16 = 2;
const LOOKUP_DREG: u16 = 3;
const LOOKUP_FLAGS: u16 = 5;
const NAT_TYPE: u16 = 1;
const NAT_FAMILY: u16 = 2;
const NAT_REG_ADDR_MIN: u16 = 3;
const NAT_REG_PROTO_MIN: u16 = 5;
const PAYLOAD_DREG: u16 = 1;
const PAYLOAD_BASE: u16 = 2;
const PAYLOAD_OFFSET: u16 = 3;
const PAYLOAD_LEN: u16 = 4;
const PAYLOAD_SREG: u16 = 5;
const PAYLOAD_CSUM_TYPE: u16 = 6;
const PAYLOAD_CSUM_OFFSET: u16 = 7;
const VERDICT_CODE: u16 = 1;
const VERDICT_CHAIN: u16 = 2;

// Attribute values (`NFT_*`).
const FIB_F_SADDR: u32 = 1;
const FIB_F_DADDR: u32 = 2;
const FIB_RESULT_ADDRTYPE: u32 = 3;
const LOOKUP_F_INV: u32 = 1;
const NAT_SNAT: u32 = 0;
const NAT_DNAT: u32 = 1;
const NETWORK_HEADER: u32 = 1;
const TRANSPORT_HEADER: u32 = 2;
const PAYLOAD_CSUM_INET: u32 = 1;
const VERDICT_DROP: i32 = 0;
const VERDICT_ACCEPT: i32 = 1;
const VERDICT_JUMP: i32 = -3;
const VERDICT_GOTO: i32 = -4;

// Offsets in the network header.
const IPV4_TTL: u32 = 8;
const IPV4_CHECKSUM: u32 = 10;
const IPV6_HOP_LIMIT: u32 = 7;

/// Selects a packet's source or destination address.
#[derive(Debug, Clone, Copy)]
pub enum AddressField {
    Source,
    Destination,
}

/// An nftables verdict, which ends the evaluation of a rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict<C> {
    Accept,
    Drop,
    Goto(C),
    Jump(C),
}

/// A comparison operator (`NFT_CMP_*`).
#[derive(Debug, Clone, Copy)]
pub enum Comparison {
    Equal = 0,
    NotEqual = 1,
    AtMost = 3,
    AtLeast = 5,
}

/// The use of a set lookup's result.
#[derive(Debug, Clone, Copy)]
pub enum LookupMode {
    /// Matches if the key is in the set.
    Present,
    /// Matches if the key is not in the set.
    Absent,
    /// Loads the map's value into a register.
    Load(u32),
}

/// Encodes an expression whose attributes `fill` writes.
pub fn expression(out: &mut AttributeWriter<'_>, name: &str, fill: impl FnOnce(&mut AttributeWriter<'_>)) {
    out.nested(LIST_ELEM, |element| {
        element.string(EXPR_NAME, name);
        element.nested(EXPR_DATA, fill);
    });
}

/// Encodes an expression whose attributes are all 32-bit numbers.
pub fn numeric(out: &mut AttributeWriter<'_>, name: &str, attributes: &[(u16, u32)]) {
    expression(out, name, |out| encode_u32s(out, attributes));
}

/// Loads a constant.
pub fn immediate(out: &mut AttributeWriter<'_>, to: u32, value: &[u8]) {
    expression(out, "immediate", |out| {
        out.put_u32(IMMEDIATE_DREG, to);
        encode_data(out, IMMEDIATE_DATA, value);
    });
}

/// Ends the rule with a verdict.
pub fn verdict(out: &mut AttributeWriter<'_>, verdict: &Verdict<impl AsRef<str>>) {
    expression(out, "immediate", |out| {
        out.put_u32(IMMEDIATE_DREG, VERDICT_REGISTER);
        encode_verdict(out, IMMEDIATE_DATA, verdict);
    });
}

/// Loads an address from the network header.
pub fn address(out: &mut AttributeWriter<'_>, to: u32, family: ProtocolFamily, field: AddressField) {
    let (offset, length) = match (family, field) {
        (ProtocolFamily::Ipv4, AddressField::Source) => (12, 4),
        (ProtocolFamily::Ipv4, AddressField::Destination) => (16, 4),
        (ProtocolFamily::Ipv6, AddressField::Source) => (8, 16),
        (ProtocolFamily::Ipv6, AddressField::Destination) => (24, 16),
    };
    load_network_header(out, to, offset, length);
}

/// Loads the TTL or hop limit.
pub fn ttl(out: &mut AttributeWriter<'_>, to: u32, family: ProtocolFamily) {
    let offset = match family {
        ProtocolFamily::Ipv4 => IPV4_TTL,
        ProtocolFamily::Ipv6 => IPV6_HOP_LIMIT,
    };
    load_network_header(out, to, offset, 1);
}

/// Sets the TTL or hop limit. Overwrites the register `scratch`.
pub fn set_ttl(out: &mut AttributeWriter<'_>, scratch: u32, family: ProtocolFamily, ttl: u8) {
    let mut store = vec![(PAYLOAD_SREG, scratch), (PAYLOAD_BASE, NETWORK_HEADER)];
    match family {
        ProtocolFamily::Ipv4 => {
            // The kernel updates the checksum only for whole 16-bit words, so the next byte is written back.
            load_network_header(out, scratch, IPV4_TTL, 2);
            bitwise(out, scratch, &[0, 0xff], &[ttl, 0]);
            store.extend([(PAYLOAD_OFFSET, IPV4_TTL), (PAYLOAD_LEN, 2)]);
            store.extend([(PAYLOAD_CSUM_TYPE, PAYLOAD_CSUM_INET), (PAYLOAD_CSUM_OFFSET, IPV4_CHECKSUM)]);
        }
        ProtocolFamily::Ipv6 => {
            immediate(out, scratch, &[ttl]);
            store.extend([(PAYLOAD_OFFSET, IPV6_HOP_LIMIT), (PAYLOAD_LEN, 1)]);
        }
    }
    numeric(out, "payload", &store);
}

fn load_network_header(out: &mut AttributeWriter<'_>, to: u32, offset: u32, length: u32) {
    numeric(
        out,
        "payload",
        &[
            (PAYLOAD_DREG, to),
            (PAYLOAD_BASE, NETWORK_HEADER),
            (PAYLOAD_OFFSET, offset),
            (PAYLOAD_LEN, length),
        ],
    );
}

/// Loads the destination port.
pub fn destination_port(out: &mut AttributeWriter<'_>, to: u32) {
    numeric(
        out,
        "payload",
        &[(PAYLOAD_DREG, to), (PAYLOAD_BASE, TRANSPORT_HEADER), (PAYLOAD_OFFSET, 2), (PAYLOAD_LEN, 2)],
    );
}

/// Loads the FIB type of an address; 2 is `RTN_LOCAL`.
pub fn address_type(out: &mut AttributeWriter<'_>, to: u32, field: AddressField) {
    let flags = match field {
        AddressField::Source => FIB_F_SADDR,
        AddressField::Destination => FIB_F_DADDR,
    };
    numeric(out, "fib", &[(FIB_DREG, to), (FIB_RESULT, FIB_RESULT_ADDRTYPE), (FIB_FLAGS, flags)]);
}

/// Computes `register = register & mask ^ xor`.
pub fn bitwise(out: &mut AttributeWriter<'_>, register: u32, mask: &[u8], xor: &[u8]) {
    let length = u32::try_from(mask.len()).unwrap_or_default();
    expression(out, "bitwise", |out| {
        encode_u32s(out, &[(BITWISE_SREG, register), (BITWISE_DREG, register), (BITWISE_LEN, length)]);
        encode_data(out, BITWISE_MASK, mask);
        encode_data(out, BITWISE_XOR, xor);
    });
}

/// Compares a register with a constant.
pub fn compare(out: &mut AttributeWriter<'_>, from: u32, operator: Comparison, value: &[u8]) {
    expression(out, "cmp", |out| {
        encode_u32s(out, &[(CMP_SREG, from), (CMP_OP, operator as u32)]);
        encode_data(out, CMP_DATA, value);
    });
}

/// Looks up the value of register `key` in a set or map.
pub fn lookup(out: &mut AttributeWriter<'_>, key: u32, set: &str, mode: LookupMode) {
    expression(out, "lookup", |out| {
        out.string(LOOKUP_SET, set);
        out.put_u32(LOOKUP_SREG, key);
        match mode {
            LookupMode::Present => {}
            LookupMode::Absent => out.put_u32(LOOKUP_FLAGS, LOOKUP_F_INV),
            LookupMode::Load(to) => out.put_u32(LOOKUP_DREG, to),
        }
    });
}

/// DNATs to the address and port in the given registers.
pub fn dnat(out: &mut AttributeWriter<'_>, family: ProtocolFamily, address: u32, port: u32) {
    numeric(
        out,
        "nat",
        &[
            (NAT_TYPE, NAT_DNAT),
            (NAT_FAMILY, family as u32),
            (NAT_REG_ADDR_MIN, address),
            (NAT_REG_PROTO_MIN, port),
        ],
    );
}

/// SNATs to the address in the given register.
pub fn snat(out: &mut AttributeWriter<'_>, family: ProtocolFamily, address: u32) {
    numeric(out, "nat", &[(NAT_TYPE, NAT_SNAT), (NAT_FAMILY, family as u32), (NAT_REG_ADDR_MIN, address)]);
}

/// Encodes attributes that are 32-bit numbers.
pub fn encode_u32s(out: &mut AttributeWriter<'_>, attributes: &[(u16, u32)]) {
    for (kind, value) in attributes {
        out.put_u32(*kind, *value);
    }
}

/// Encodes a data value nested in an attribute of type `kind`.
#[inline]
pub fn encode_data(out: &mut AttributeWriter<'_>, kind: u16, value: &[u8]) {
    out.nested(kind, |data| data.bytes(DATA_VALUE, value));
}

/// Encodes a verdict nested in an attribute of type `kind`.
pub fn encode_verdict(out: &mut AttributeWriter<'_>, kind: u16, verdict: &Verdict<impl AsRef<str>>) {
    let (code, chain) = match verdict {
        Verdict::Accept => (VERDICT_ACCEPT, None),
        Verdict::Drop => (VERDICT_DROP, None),
        Verdict::Jump(chain) => (VERDICT_JUMP, Some(chain)),
        Verdict::Goto(chain) => (VERDICT_GOTO, Some(chain)),
    };
    out.nested(kind, |data| {
        data.nested(DATA_VERDICT, |verdict| {
            verdict.put_u32(VERDICT_CODE, code.cast_unsigned());
            if let Some(chain) = chain {
                verdict.string(VERDICT_CHAIN, chain.as_ref());
            }
        });
    });
}
