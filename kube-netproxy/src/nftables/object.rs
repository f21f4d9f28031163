//! Netlink messages that create and delete nftables tables, chains, rules and maps.

use kube_netproxy_netlink::attribute::AttributeWriter;
use kube_netproxy_netlink::message::{NetlinkBatch, flags};
use kube_netproxy_netlink::table::TableMessages;
pub(super) use kube_netproxy_netlink::table::{BaseChainHook, NftMessageType};

use super::capacity::MapCapacity;
use super::expr::{Expr, nfproto};
use super::map;
use crate::Family;

/// Name of the Service table.
pub(super) const TABLE: &str = "kube-netproxy";
/// Name of the network policy table.
pub(super) const POLICY_TABLE: &str = "kube-netpolicy";

/// The hooks of the base chains.
pub(super) mod hooks {
    use super::BaseChainHook;

    pub(in crate::nftables) const PREROUTING: BaseChainHook =
        BaseChainHook { kind: "nat", number: 0, priority: -100 };
    pub(in crate::nftables) const OUTPUT: BaseChainHook =
        BaseChainHook { kind: "nat", number: 3, priority: -100 };
    pub(in crate::nftables) const POSTROUTING: BaseChainHook =
        BaseChainHook { kind: "nat", number: 4, priority: 100 };
    /// The forward and output filter hooks run after DNAT, and see every packet, not only a connection's first.
    pub(in crate::nftables) const FORWARD: BaseChainHook =
        BaseChainHook { kind: "filter", number: 2, priority: 0 };
    pub(in crate::nftables) const OUTPUT_FILTER: BaseChainHook =
        BaseChainHook { kind: "filter", number: 3, priority: 0 };
    /// Hooks for pods' egress policy and then ingress policy. Both run after the Service table's reject rules.
    pub(in crate::nftables) const EGRESS: BaseChainHook =
        BaseChainHook { kind: "filter", number: 2, priority: 10 };
    pub(in crate::nftables) const INGRESS: BaseChainHook =
        BaseChainHook { kind: "filter", number: 2, priority: 11 };
    /// Hook for the egress policy on traffic from pods to their own node.
    pub(in crate::nftables) const INPUT: BaseChainHook =
        BaseChainHook { kind: "filter", number: 1, priority: 10 };
    /// Hook for the ingress policy on traffic from this node's ingress proxy.
    pub(in crate::nftables) const PROXY_OUTPUT: BaseChainHook =
        BaseChainHook { kind: "filter", number: 3, priority: 10 };
    /// Hook for all packets that this node sends or forwards.
    pub(in crate::nftables) const POSTROUTING_FILTER: BaseChainHook =
        BaseChainHook { kind: "filter", number: 4, priority: 10 };
}

/// The value type of a map; `None` for a set.
#[derive(Debug, Clone, Copy)]
enum MapValueType {
    None,
    Verdict,
    Number,
    Endpoint,
}

/// The definition of an nftables map or set.
#[derive(Debug, Clone, Copy)]
pub(super) struct MapSpec<'a> {
    name: &'a str,
    family: Family,
    key: &'static [KeyField],
    data: MapValueType,
    /// Maximum number of elements of a dynamic map, which is filled from the packet path.
    limit: Option<u32>,
    /// Fixed capacity of a non-dynamic map; `None` lets the map grow.
    size: Option<u32>,
    /// Whether this is an interval set, with a range in every key field.
    is_interval: bool,
}

/// One field of a concatenated key.
#[derive(Debug, Clone, Copy)]
enum KeyField {
    Address,
    Protocol,
    Port,
    /// A 32-bit number in host byte order, such as an endpoint index or a chain ID.
    Slot,
}

impl KeyField {
    /// Returns the field's size in registers, in bytes, and the data type that `nft` displays it as.
    fn size_and_type(self, family: Family) -> (u32, u32) {
        match (self, family) {
            (Self::Address, Family::V4) => (4, 7),
            (Self::Address, Family::V6) => (16, 8),
            (Self::Protocol, _) => (4, 12),
            (Self::Port, _) => (4, 13),
            (Self::Slot, _) => (4, 19),
        }
    }

    /// Returns the field's length without padding, in bytes.
    fn length(self, family: Family) -> u32 {
        match self {
            Self::Protocol => 1,
            Self::Port => 2,
            Self::Address | Self::Slot => self.size_and_type(family).0,
        }
    }
}

fn shape(fields: &[KeyField], family: Family) -> (u32, u32) {
    fields.iter().fold((0, 0), |(length, kind), field| {
        let (more, name) = field.size_and_type(family);
        (length + more, kind << 6 | name)
    })
}

fn encode_value_type(out: &mut AttributeWriter<'_>, fields: &[KeyField], family: Family) {
    let (length, kind) = shape(fields, family);
    out.put_u32(6, kind);
    out.put_u32(7, length);
}

impl<'a> MapSpec<'a> {
    /// Defines a set of addresses.
    pub(super) fn addresses(name: &'a str, family: Family) -> Self {
        Self {
            name,
            family,
            key: &[KeyField::Address],
            data: MapValueType::None,
            limit: None,
            size: None,
            is_interval: false,
        }
    }

    /// Defines a set of address pairs.
    pub(super) fn pairs(name: &'a str, family: Family) -> Self {
        Self { key: &[KeyField::Address, KeyField::Address], ..Self::addresses(name, family) }
    }

    /// Defines a verdict map from addresses to chains.
    pub(super) fn verdict_map(name: &'a str, family: Family) -> Self {
        Self { data: MapValueType::Verdict, ..Self::addresses(name, family) }
    }

    /// Defines all maps and sets of the Service table.
    pub(super) fn all(family: Family, limit: u32) -> Vec<Self> {
        use KeyField::{Address, Port, Protocol, Slot};
        let service: &[KeyField] = &[Address, Protocol, Port];
        let map =
            |name, key, data| Self { name, family, key, data, limit: None, size: None, is_interval: false };
        let sources = |protocol| Self {
            is_interval: true,
            ..map(map::sources(protocol), &[Address, Port, Address], MapValueType::None)
        };
        let mut maps = vec![
            map(map::CHAINS, &[Slot], MapValueType::Verdict),
            map(map::TARGETS, &[Slot], MapValueType::Verdict),
            map(map::SERVICES, service, MapValueType::Number),
            map(map::INSIDE, service, MapValueType::Number),
            map(map::OUTSIDE, service, MapValueType::Number),
            map(map::ENDPOINTS, &[Address, Protocol, Port, Slot], MapValueType::Endpoint),
            map(map::MEMBERS, &[Address, Protocol, Port, Slot], MapValueType::Number),
            map(map::HAIRPIN, &[Address, Address], MapValueType::None),
            map(map::ADDRESSES, &[Address], MapValueType::None),
            map(map::GUARDED, service, MapValueType::None),
            Self {
                limit: Some(limit),
                ..map(map::AFFINITY, &[Address, Address, Protocol, Port], MapValueType::Number)
            },
        ];
        maps.extend(map::PROTOCOLS.map(sources));
        maps
    }

    pub(super) fn with_capacity(self, capacity: Option<MapCapacity>) -> Self {
        Self { size: capacity.and_then(|capacity| capacity.size_of_map(self.name)), ..self }
    }

    fn encode(&self, id: u32, out: &mut AttributeWriter<'_>) {
        const RANGES: u32 = 0x4;
        const MAP: u32 = 0x8;
        const TIMEOUT: u32 = 0x10;
        const EVALUATED: u32 = 0x20;
        const CONCATENATED: u32 = 0x80;
        let (length, kind) = shape(self.key, self.family);
        let mut set_flags = match self.data {
            MapValueType::None => 0,
            MapValueType::Verdict | MapValueType::Number | MapValueType::Endpoint => MAP,
        };
        if self.limit.is_some() {
            set_flags |= TIMEOUT | EVALUATED;
        }
        if self.is_interval {
            set_flags |= RANGES | CONCATENATED;
        }
        out.string(2, self.name);
        out.put_u32(3, set_flags);
        out.put_u32(4, kind);
        out.put_u32(5, length);
        match self.data {
            MapValueType::None => {}
            MapValueType::Verdict => out.put_u32(6, 0xffff_ff00),
            MapValueType::Number => encode_value_type(out, &[KeyField::Slot], self.family),
            MapValueType::Endpoint => {
                encode_value_type(out, &[KeyField::Address, KeyField::Port], self.family)
            }
        }
        if let Some(limit) = self.limit.or(self.size) {
            out.nested(9, |desc| desc.put_u32(1, limit));
        }
        if self.is_interval {
            out.nested(9, |desc| desc.nested(2, |parts| self.encode_field_lengths(parts)));
        }
        out.put_u32(10, id);
    }
}

impl MapSpec<'_> {
    fn encode_field_lengths(&self, out: &mut AttributeWriter<'_>) {
        for field in self.key {
            out.nested(1, |part| part.put_u32(1, field.length(self.family)));
        }
    }
}

/// Writes the netlink messages for one nftables table into a batch.
pub(super) struct TableWriter<'a> {
    pub(super) batch: &'a mut NetlinkBatch,
    pub(super) family: Family,
    pub(super) table: &'static str,
}

impl TableWriter<'_> {
    fn messages(&mut self) -> TableMessages<'_> {
        TableMessages { batch: self.batch, family: nfproto(self.family), table: self.table }
    }

    /// Creates the table if it does not exist.
    pub(super) fn new_table(&mut self) {
        self.messages().message(NftMessageType::NewTable, flags::CREATE, |out| out.put_u32(2, 0));
    }

    /// Creates the table, failing if it already exists.
    pub(super) fn new_table_exclusive(&mut self) {
        let exclusive = flags::CREATE | flags::EXCLUSIVE;
        self.messages().message(NftMessageType::NewTable, exclusive, |out| out.put_u32(2, 0));
    }

    /// Deletes the table and its contents. The table must exist.
    pub(super) fn delete_table(&mut self) {
        self.messages().delete_table();
    }

    pub(super) fn map(&mut self, map: &MapSpec<'_>, id: u32) {
        self.messages().message(NftMessageType::NewSet, flags::CREATE, |out| map.encode(id, out));
    }

    pub(super) fn chain(&mut self, name: &str, hook: Option<BaseChainHook>) {
        self.messages().chain(name, hook);
    }

    /// Deletes a chain and its rules. The chain must be unreferenced.
    pub(super) fn delete_chain(&mut self, name: &str) {
        self.messages().message(NftMessageType::DeleteChain, 0, |out| out.string(3, name));
    }

    pub(super) fn rule(&mut self, chain: &str, expressions: &[Expr]) {
        self.rule_with_comment(chain, expressions, "");
    }

    /// Appends a rule with a comment that `nft` displays.
    pub(super) fn rule_with_comment(&mut self, chain: &str, expressions: &[Expr], comment: &str) {
        self.messages().rule(chain, comment, |out| expressions.iter().for_each(|expr| expr.encode(out)));
    }

    /// Adds or deletes elements of one map. `encoded` must be under 64 KiB.
    pub(super) fn elements(&mut self, operation: NftMessageType, map: &str, encoded: &[u8]) {
        self.messages().elements(operation, map, encoded);
    }
}
