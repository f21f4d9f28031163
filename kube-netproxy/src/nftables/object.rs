//! Messages that make tables, chains, rules and maps.

use super::expr::{Expr, number};
use super::layout::map;
use super::room::Room;
use crate::Family;
use crate::netlink::{Attributes, Batch, Header, flags};

/// Name of our table.
pub(super) const TABLE: &str = "kube-netproxy";
/// Name of the table of network policies.
pub(super) const POLICY_TABLE: &str = "kube-netpolicy";
/// `NFNL_SUBSYS_NFTABLES`.
pub(super) const SUBSYSTEM: u16 = 10;

/// Operations (`NFT_MSG_*`).
#[derive(Debug, Clone, Copy)]
pub(super) enum Operation {
    NewTable = 0,
    DeleteTable = 2,
    NewChain = 3,
    DeleteChain = 5,
    NewRule = 6,
    NewSet = 9,
    NewElements = 12,
    DeleteElements = 14,
}

/// A place in a packet's way.
#[derive(Debug, Clone, Copy)]
pub(super) struct Hook {
    kind: &'static str,
    number: u32,
    priority: i32,
}

impl Hook {
    pub(super) const PREROUTING: Self = Self { kind: "nat", number: 0, priority: -100 };
    pub(super) const OUTPUT: Self = Self { kind: "nat", number: 3, priority: -100 };
    pub(super) const POSTROUTING: Self = Self { kind: "nat", number: 4, priority: 100 };
    /// Both come after destinations are rewritten, and see every packet, not only a connection's first.
    pub(super) const FORWARD: Self = Self { kind: "filter", number: 2, priority: 0 };
    pub(super) const SENT: Self = Self { kind: "filter", number: 3, priority: 0 };
    /// What pods may send, and then what they may receive; both after services have refused.
    pub(super) const EGRESS: Self = Self { kind: "filter", number: 2, priority: 10 };
    pub(super) const INGRESS: Self = Self { kind: "filter", number: 2, priority: 11 };
    /// What pods may send to their node.
    pub(super) const INPUT: Self = Self { kind: "filter", number: 1, priority: 10 };
}

/// What a map's data is.
#[derive(Debug, Clone, Copy)]
enum Data {
    None,
    Verdict,
    Number,
    Endpoint,
}

/// The form of a map or set.
#[derive(Debug, Clone, Copy)]
pub(super) struct MapShape<'a> {
    name: &'a str,
    family: Family,
    key: &'static [Field],
    data: Data,
    /// For maps that packets fill: the most elements.
    limit: Option<u32>,
    /// The same for others, if they are not to grow.
    size: Option<u32>,
    /// Elements are ranges in every part of the key.
    ranges: bool,
}

/// A part of a key.
#[derive(Debug, Clone, Copy)]
enum Field {
    Address,
    Protocol,
    Port,
    /// A number in the machine's byte order.
    Slot,
}

impl Field {
    /// Bytes in registers, and the type by which the `nft` program shows it.
    fn shape(self, family: Family) -> (u32, u32) {
        match (self, family) {
            (Self::Address, Family::V4) => (4, 7),
            (Self::Address, Family::V6) => (16, 8),
            (Self::Protocol, _) => (4, 12),
            (Self::Port, _) => (4, 13),
            (Self::Slot, _) => (4, 19),
        }
    }

    /// Bytes that say something.
    fn length(self, family: Family) -> u32 {
        match self {
            Self::Protocol => 1,
            Self::Port => 2,
            Self::Address | Self::Slot => self.shape(family).0,
        }
    }
}

fn shape(fields: &[Field], family: Family) -> (u32, u32) {
    fields.iter().fold((0, 0), |(length, kind), field| {
        let (more, name) = field.shape(family);
        (length + more, kind << 6 | name)
    })
}

fn described(out: &mut Attributes<'_>, fields: &[Field], family: Family) {
    let (length, kind) = shape(fields, family);
    out.number(6, kind);
    out.number(7, length);
}

impl<'a> MapShape<'a> {
    /// A set of addresses.
    pub(super) fn addresses(name: &'a str, family: Family) -> Self {
        Self {
            name,
            family,
            key: &[Field::Address],
            data: Data::None,
            limit: None,
            size: None,
            ranges: false,
        }
    }

    /// A set of pairs of addresses.
    pub(super) fn pairs(name: &'a str, family: Family) -> Self {
        Self { key: &[Field::Address, Field::Address], ..Self::addresses(name, family) }
    }

    /// A map from addresses to chains.
    pub(super) fn ways(name: &'a str, family: Family) -> Self {
        Self { data: Data::Verdict, ..Self::addresses(name, family) }
    }

    /// Every map of a table.
    pub(super) fn all(family: Family, limit: u32) -> Vec<Self> {
        use Field::{Address, Port, Protocol, Slot};
        let service: &[Field] = &[Address, Protocol, Port];
        let map = |name, key, data| Self { name, family, key, data, limit: None, size: None, ranges: false };
        vec![
            map(map::CHAINS, &[Slot], Data::Verdict),
            map(map::TARGETS, &[Slot], Data::Verdict),
            map(map::SERVICES, service, Data::Number),
            map(map::INSIDE, service, Data::Number),
            map(map::OUTSIDE, service, Data::Number),
            map(map::ENDPOINTS, &[Address, Protocol, Port, Slot], Data::Endpoint),
            map(map::MEMBERS, &[Address, Protocol, Port, Slot], Data::Number),
            map(map::HAIRPIN, &[Address, Address], Data::None),
            map(map::ADDRESSES, &[Address], Data::None),
            map(map::GUARDED, service, Data::None),
            Self { ranges: true, ..map(map::SOURCES, &[Address, Protocol, Port, Address], Data::None) },
            Self {
                limit: Some(limit),
                ..map(map::AFFINITY, &[Address, Address, Protocol, Port], Data::Number)
            },
        ]
    }

    pub(super) fn within(self, room: Option<Room>) -> Self {
        Self { size: room.and_then(|room| room.of(self.name)), ..self }
    }

    fn encode(&self, table: &str, id: u32, out: &mut Attributes<'_>) {
        const RANGES: u32 = 0x4;
        const MAP: u32 = 0x8;
        const TIMEOUT: u32 = 0x10;
        const EVALUATED: u32 = 0x20;
        const CONCATENATED: u32 = 0x80;
        let (length, kind) = shape(self.key, self.family);
        let mut set_flags = match self.data {
            Data::None => 0,
            Data::Verdict | Data::Number | Data::Endpoint => MAP,
        };
        if self.limit.is_some() {
            set_flags |= TIMEOUT | EVALUATED;
        }
        if self.ranges {
            set_flags |= RANGES | CONCATENATED;
        }
        out.string(1, table);
        out.string(2, self.name);
        out.number(3, set_flags);
        out.number(4, kind);
        out.number(5, length);
        match self.data {
            Data::None => {}
            Data::Verdict => out.number(6, 0xffff_ff00),
            Data::Number => described(out, &[Field::Slot], self.family),
            Data::Endpoint => described(out, &[Field::Address, Field::Port], self.family),
        }
        if let Some(limit) = self.limit.or(self.size) {
            out.nested(9, |desc| desc.number(1, limit));
        }
        if self.ranges {
            out.nested(9, |desc| desc.nested(2, |parts| self.parts(parts)));
        }
        out.number(10, id);
    }
}

impl MapShape<'_> {
    fn parts(&self, out: &mut Attributes<'_>) {
        for field in self.key {
            out.nested(1, |part| part.number(1, field.length(self.family)));
        }
    }
}

fn header(operation: Operation, family: Family, extra: u16) -> Header {
    Header { kind: SUBSYSTEM << 8 | operation as u16, flags: extra, family: number(family) as u8 }
}

/// Writes messages of one table.
pub(super) struct Writer<'a> {
    pub(super) batch: &'a mut Batch,
    pub(super) family: Family,
    pub(super) table: &'static str,
}

impl Writer<'_> {
    fn message(&mut self, operation: Operation, extra: u16, fill: impl FnOnce(&mut Attributes<'_>)) {
        self.batch.message(header(operation, self.family, extra), fill);
    }

    /// Makes the table if it does not exist.
    pub(super) fn new_table(&mut self) {
        let table = self.table;
        self.message(Operation::NewTable, flags::CREATE, |out| {
            out.string(1, table);
            out.number(2, 0);
        });
    }

    /// Makes the table, which must not exist.
    pub(super) fn first_table(&mut self) {
        let table = self.table;
        self.message(Operation::NewTable, flags::CREATE | flags::EXCLUSIVE, |out| {
            out.string(1, table);
            out.number(2, 0);
        });
    }

    /// Deletes the table, which must exist, with everything in it.
    pub(super) fn delete_table(&mut self) {
        let table = self.table;
        self.message(Operation::DeleteTable, 0, |out| out.string(1, table));
    }

    pub(super) fn map(&mut self, map: &MapShape<'_>, id: u32) {
        let table = self.table;
        self.message(Operation::NewSet, flags::CREATE, |out| map.encode(table, id, out));
    }

    pub(super) fn chain(&mut self, name: &str, hook: Option<Hook>) {
        let table = self.table;
        self.message(Operation::NewChain, flags::CREATE, |out| {
            out.string(1, table);
            out.string(3, name);
            if let Some(hook) = hook {
                out.nested(4, |out| {
                    out.number(1, hook.number);
                    out.number(2, hook.priority.cast_unsigned());
                });
                out.string(7, hook.kind);
            }
        });
    }

    /// Deletes a chain with its rules; nothing may lead to it.
    pub(super) fn delete_chain(&mut self, name: &str) {
        let table = self.table;
        self.message(Operation::DeleteChain, 0, |out| {
            out.string(1, table);
            out.string(3, name);
        });
    }

    pub(super) fn rule(&mut self, chain: &str, expressions: &[Expr]) {
        self.explained(chain, expressions, "");
    }

    /// A rule with a word about it, which the `nft` program shows: of at most 127 bytes, and nothing that program would read as its own language.
    pub(super) fn explained(&mut self, chain: &str, expressions: &[Expr], why: &str) {
        let table = self.table;
        self.message(Operation::NewRule, flags::CREATE | flags::APPEND, |out| {
            out.string(1, table);
            out.string(2, chain);
            out.nested(4, |out| expressions.iter().for_each(|expr| expr.encode(out)));
            let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-./".contains(&byte);
            if !why.is_empty() && why.bytes().all(plain) {
                let why = why.get(..why.len().min(126)).unwrap_or_default();
                let length = u8::try_from(why.len() + 1).unwrap_or_default();
                out.bytes(7, &[&[0, length], why.as_bytes(), &[0]].concat());
            }
        });
    }

    /// Elements (encoded, under 64 KiB) of one map.
    pub(super) fn elements(&mut self, operation: Operation, map: &str, encoded: &[u8]) {
        let extra = match operation {
            Operation::NewElements => flags::CREATE,
            _ => 0,
        };
        let table = self.table;
        self.message(operation, extra, |out| {
            out.string(1, table);
            out.string(2, map);
            out.nested(3, |out| out.raw(encoded));
        });
    }
}
