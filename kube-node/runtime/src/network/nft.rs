//! nftables messages and expressions in the kernel's encoding (`linux/netfilter/nf_tables.h`), as many as the pod network's table needs.

mod list;
mod set;

use std::net::IpAddr;

use ipnet::IpNet;
use netlink_packet_core::{DefaultNla, Emitable, NLA_F_NESTED, NetlinkSerializable};

use super::family::{Family, octets};
pub(super) use list::{Chain, chains, compares, count_rules, generation};
pub(super) use set::{Set, from_none_of};

/// The subsystem of nftables, and the messages around a transaction.
const SUBSYSTEM: u16 = 10;
const BATCH_BEGIN: u16 = 0x10;
const BATCH_END: u16 = 0x11;
/// `NFPROTO_IPV4` and `NFPROTO_IPV6`.
pub(super) const IPV4: u8 = 2;
pub(super) const IPV6: u8 = 10;
/// Registers: the verdict, and the first of those for data.
const VERDICT: u32 = 0;
const DATA: u32 = 1;
const PORT: u32 = 2;

/// Where a chain hooks in: number and priority. What comes in or passes is filtered, elsewhere addresses are translated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hook {
    Prerouting,
    Input,
    Forward,
    Output,
    Postrouting,
}

impl Hook {
    /// The hook's name, which the chain bears too.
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

    fn kind(self) -> &'static str {
        if matches!(self, Self::Input | Self::Forward) { "filter" } else { "nat" }
    }

    /// Sources are translated last, destinations early.
    fn priority(self) -> i32 {
        match self {
            Self::Prerouting | Self::Output => -100,
            Self::Input | Self::Forward => 0,
            Self::Postrouting => 100,
        }
    }
}

/// Part of a rule: expressions, in order.
pub(super) type Expressions = Vec<DefaultNla>;

/// One netfilter message.
#[derive(Debug)]
pub(super) struct Message {
    kind: u16,
    family: u8,
    resource: u16,
    attributes: Vec<DefaultNla>,
}

impl Message {
    fn mark(kind: u16) -> Self {
        Self { kind, family: 0, resource: SUBSYSTEM, attributes: Vec::new() }
    }

    pub(super) fn begin() -> Self {
        Self::mark(BATCH_BEGIN)
    }

    pub(super) fn end() -> Self {
        Self::mark(BATCH_END)
    }

    fn new(operation: u16, attributes: Vec<DefaultNla>) -> Self {
        Self { kind: SUBSYSTEM << 8 | operation, family: IPV4, resource: 0, attributes }
    }

    /// The same message for the table of a family.
    pub(super) fn of(self, family: Family) -> Self {
        Self { family: protocol_family(family), ..self }
    }

    pub(super) fn new_table(name: &str) -> Self {
        Self::new(0, vec![text(1, name)])
    }

    pub(super) fn delete_table(name: &str) -> Self {
        Self::new(2, vec![text(1, name)])
    }

    pub(super) fn new_chain(table: &str, hook: Hook) -> Self {
        let at = [number(1, hook.number()), bytes(2, hook.priority().to_be_bytes())];
        Self::new(3, vec![text(1, table), text(3, hook.name()), nested(4, &at), text(7, hook.kind())])
    }

    pub(super) fn new_rule(table: &str, hook: Hook, expressions: &Expressions) -> Self {
        Self::new(6, vec![text(1, table), text(2, hook.name()), nested(4, expressions)])
    }
}

impl NetlinkSerializable for Message {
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

fn protocol_family(family: Family) -> u8 {
    if family == Family::V4 { IPV4 } else { IPV6 }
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

/// An element of a rule's list: name and parameters.
fn expression(name: &str, parameters: &[DefaultNla]) -> DefaultNla {
    nested(1, &[text(1, name), nested(2, parameters)])
}

fn value(kind: u16, value: impl Into<Vec<u8>>) -> DefaultNla {
    nested(kind, &[bytes(1, value)])
}

/// Goes on only when the data register holds `wanted`.
fn equals(wanted: impl Into<Vec<u8>>) -> DefaultNla {
    expression("cmp", &[number(1, DATA), number(2, 0), value(3, wanted)])
}

/// Goes on only when the data register holds something else.
fn differs<const N: usize>(unwanted: [u8; N]) -> DefaultNla {
    expression("cmp", &[number(1, DATA), number(2, 1), value(3, unwanted)])
}

/// Loads the packet's IP protocol.
fn protocol() -> DefaultNla {
    const PROTOCOL: u32 = 16;
    expression("meta", &[number(1, DATA), number(2, PROTOCOL)])
}

/// Loads from the network header (base 1) or the transport header (base 2).
fn payload(base: u32, offset: u32, length: u32) -> DefaultNla {
    expression("payload", &[number(1, DATA), number(2, base), number(3, offset), number(4, length)])
}

fn load(register: u32, data: impl Into<Vec<u8>>) -> DefaultNla {
    expression("immediate", &[number(1, register), value(2, data)])
}

fn masked(mask: &[u8]) -> DefaultNla {
    let length = number(3, u32::try_from(mask.len()).unwrap_or_default());
    expression(
        "bitwise",
        &[number(1, DATA), number(2, DATA), length, value(4, mask), value(5, vec![0; mask.len()])],
    )
}

/// Loads the packet's source address.
fn source(family: Family) -> DefaultNla {
    if family == Family::V4 { payload(1, 12, 4) } else { payload(1, 8, 16) }
}

/// Loads the packet's destination address.
fn destination(family: Family) -> DefaultNla {
    if family == Family::V4 { payload(1, 16, 4) } else { payload(1, 24, 16) }
}

fn address_in(load: fn(Family) -> DefaultNla, range: IpNet) -> Expressions {
    vec![load(Family::of(range.addr())), masked(&octets(range.netmask())), equals(octets(range.network()))]
}

/// The packet comes from `range`.
pub(super) fn from(range: IpNet) -> Expressions {
    address_in(source, range)
}

/// The packet goes to `range`.
pub(super) fn to(range: IpNet) -> Expressions {
    address_in(destination, range)
}

/// The packet came in by an interface whose name begins with `prefix`.
pub(super) fn through(prefix: &str) -> Expressions {
    const INPUT_NAME: u32 = 6;
    let name = nested(3, &[DefaultNla::new(1, prefix.as_bytes().to_vec())]);
    let load = expression("meta", &[number(1, DATA), number(2, INPUT_NAME)]);
    vec![load, expression("cmp", &[number(1, DATA), number(2, 0), name])]
}

/// The destination of the packet's connection was not rewritten.
pub(super) fn not_redirected() -> Expressions {
    const STATUS: u32 = 2;
    const DESTINATION_REWRITTEN: u32 = 1 << 5;
    let load = expression("ct", &[number(1, DATA), number(2, STATUS)]);
    vec![load, masked(&DESTINATION_REWRITTEN.to_ne_bytes()), equals([0; 4])]
}

/// The packet goes to an address of this host (route type 2, local).
pub(super) fn to_this_host() -> Expressions {
    const ADDRESS_TYPE: u32 = 3;
    const OF_DESTINATION: u32 = 2;
    let look_up = [number(1, DATA), number(2, ADDRESS_TYPE), number(3, OF_DESTINATION)];
    vec![expression("fib", &look_up), equals(2_u32.to_ne_bytes())]
}

/// The packet is of this IP protocol and goes to `port`.
pub(super) fn to_port(wanted: u8, port: u16) -> Expressions {
    vec![protocol(), equals([wanted]), payload(2, 2, 2), equals(port.to_be_bytes())]
}

/// The packet is of another IP protocol, or else goes to another port: for two rules, in this order.
pub(super) fn to_other_port(wanted: u8, port: u16) -> [Expressions; 2] {
    [vec![protocol(), differs([wanted])], vec![payload(2, 2, 2), differs(port.to_be_bytes())]]
}

/// No other rule of the chain is asked.
pub(super) fn accept() -> Expressions {
    verdict(1)
}

/// The packet goes no further.
pub(super) fn discard() -> Expressions {
    verdict(0)
}

fn verdict(code: u32) -> Expressions {
    let given = nested(2, &[nested(2, &[number(1, code)])]);
    vec![expression("immediate", &[number(1, VERDICT), given])]
}

/// The packet leaves under the address of the interface that it leaves by.
pub(super) fn masquerade() -> Expressions {
    vec![expression("masq", &[])]
}

/// The packet goes to `address` and `port` instead.
pub(super) fn redirect(address: IpAddr, port: u16) -> Expressions {
    const DESTINATION: u32 = 1;
    let nat = [
        number(1, DESTINATION),
        number(2, protocol_family(Family::of(address)).into()),
        number(3, DATA),
        number(5, PORT),
    ];
    vec![load(DATA, octets(address)), load(PORT, port.to_be_bytes()), expression("nat", &nat)]
}
