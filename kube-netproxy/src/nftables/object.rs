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

// The attribute types and values of `linux/netfilter/nf_tables.h`.
const NFTA_TABLE_FLAGS: u16 = 2;
const NFTA_CHAIN_NAME: u16 = 3;
const NFTA_LIST_ELEM: u16 = 1;
const NFTA_SET_NAME: u16 = 2;
const NFTA_SET_FLAGS: u16 = 3;
const NFTA_SET_KEY_TYPE: u16 = 4;
const NFTA_SET_KEY_LEN: u16 = 5;
const NFTA_SET_DATA_TYPE: u16 = 6;
const NFTA_SET_DATA_LEN: u16 = 7;
const NFTA_SET_DESC: u16 = 9;
const NFTA_SET_ID: u16 = 10;
const NFTA_SET_DESC_SIZE: u16 = 1;
const NFTA_SET_DESC_CONCAT: u16 = 2;
const NFTA_SET_FIELD_LEN: u16 = 1;
const NFT_SET_INTERVAL: u32 = 0x4;
const NFT_SET_MAP: u32 = 0x8;
const NFT_SET_TIMEOUT: u32 = 0x10;
const NFT_SET_EVAL: u32 = 0x20;
const NFT_SET_CONCAT: u32 = 0x80;
const NFT_DATA_VERDICT: u32 = 0xffff_ff00;

/// The hooks of the base chains.
pub(super) mod hooks {
    use super::BaseChainHook;

    // The hook numbers of `linux/netfilter.h`.
    const NF_INET_PRE_ROUTING: u32 = 0;
    const NF_INET_LOCAL_IN: u32 = 1;
    const NF_INET_FORWARD: u32 = 2;
    const NF_INET_LOCAL_OUT: u32 = 3;
    const NF_INET_POST_ROUTING: u32 = 4;

    pub(in crate::nftables) const PREROUTING: BaseChainHook =
        BaseChainHook { kind: "nat", number: NF_INET_PRE_ROUTING, priority: -100 };
    pub(in crate::nftables) const OUTPUT: BaseChainHook =
        BaseChainHook { kind: "nat", number: NF_INET_LOCAL_OUT, priority: -100 };
    pub(in crate::nftables) const POSTROUTING: BaseChainHook =
        BaseChainHook { kind: "nat", number: NF_INET_POST_ROUTING, priority: 100 };
    /// The forward and output filter hooks run after DNAT, and see every packet, not only a connection's first.
    pub(in crate::nftables) const FORWARD: BaseChainHook =
        BaseChainHook { kind: "filter", number: NF_INET_FORWARD, priority: 0 };
    pub(in crate::nftables) const OUTPUT_FILTER: BaseChainHook =
        BaseChainHook { kind: "filter", number: NF_INET_LOCAL_OUT, priority: 0 };
    /// Hooks for pods' egress policy and then ingress policy. Both run after the Service table's reject rules.
    pub(in crate::nftables) const EGRESS: BaseChainHook =
        BaseChainHook { kind: "filter", number: NF_INET_FORWARD, priority: 10 };
    pub(in crate::nftables) const INGRESS: BaseChainHook =
        BaseChainHook { kind: "filter", number: NF_INET_FORWARD, priority: 11 };
    /// Hook for the egress policy on traffic from pods to their own node.
    pub(in crate::nftables) const INPUT: BaseChainHook =
        BaseChainHook { kind: "filter", number: NF_INET_LOCAL_IN, priority: 10 };
    /// Hook for the ingress policy on traffic from this node's ingress proxy.
    pub(in crate::nftables) const PROXY_OUTPUT: BaseChainHook =
        BaseChainHook { kind: "filter", number: NF_INET_LOCAL_OUT, priority: 10 };
    /// Hook for all packets that this node sends or forwards.
    pub(in crate::nftables) const POSTROUTING_FILTER: BaseChainHook =
        BaseChainHook { kind: "filter", number: NF_INET_POST_ROUTING, priority: 10 };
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
    kind: MapKind,
}

#[derive(Debug, Clone, Copy)]
enum MapKind {
    /// Has exact keys, and grows as needed.
    Growing,
    /// Has exact keys, and is preallocated; see [`MapCapacity`].
    Fixed { size: u32 },
    /// Is filled from the packet path, with up to `size` elements that expire.
    Dynamic { size: u32 },
    /// Has a range in every key field.
    Interval,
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
    /// Returns the number of the data type that `nft` displays the field as.
    fn nft_type(self, family: Family) -> u32 {
        match (self, family) {
            (Self::Address, Family::V4) => 7, // ipv4_addr
            (Self::Address, Family::V6) => 8, // ipv6_addr
            (Self::Protocol, _) => 12,        // inet_proto
            (Self::Port, _) => 13,            // inet_service
            (Self::Slot, _) => 19,            // mark
        }
    }

    /// Returns the field's length without padding, in bytes.
    fn length(self, family: Family) -> u32 {
        match (self, family) {
            (Self::Protocol, _) => 1,
            (Self::Port, _) => 2,
            (Self::Slot, _) | (Self::Address, Family::V4) => 4,
            (Self::Address, Family::V6) => 16,
        }
    }
}

/// Returns the type of a concatenation, in which `nft` gives each field six bits.
fn concatenated_type(fields: &[KeyField], family: Family) -> u32 {
    fields.iter().fold(0, |types, field| types << 6 | field.nft_type(family))
}

/// Returns the length of a concatenation in bytes. Each field is padded to whole registers.
fn concatenated_length(fields: &[KeyField], family: Family) -> u32 {
    fields.iter().map(|field| field.length(family).next_multiple_of(4)).sum()
}

fn encode_value_type(out: &mut AttributeWriter<'_>, fields: &[KeyField], family: Family) {
    out.put_u32(NFTA_SET_DATA_TYPE, concatenated_type(fields, family));
    out.put_u32(NFTA_SET_DATA_LEN, concatenated_length(fields, family));
}

impl<'a> MapSpec<'a> {
    fn new(name: &'a str, family: Family, key: &'static [KeyField], data: MapValueType) -> Self {
        Self { name, family, key, data, kind: MapKind::Growing }
    }

    /// Defines a set of addresses.
    pub(super) fn addresses(name: &'a str, family: Family) -> Self {
        Self::new(name, family, &[KeyField::Address], MapValueType::None)
    }

    /// Defines a set of address pairs.
    pub(super) fn pairs(name: &'a str, family: Family) -> Self {
        Self::new(name, family, &[KeyField::Address, KeyField::Address], MapValueType::None)
    }

    /// Defines a verdict map from addresses to chains.
    pub(super) fn verdict_map(name: &'a str, family: Family) -> Self {
        Self::new(name, family, &[KeyField::Address], MapValueType::Verdict)
    }

    /// Defines all maps and sets of the Service table.
    pub(super) fn all(family: Family, affinity_limit: u32) -> Vec<Self> {
        use KeyField::{Address, Port, Protocol, Slot};
        let service: &[KeyField] = &[Address, Protocol, Port];
        let affinity =
            Self::new(map::AFFINITY, family, &[Address, Address, Protocol, Port], MapValueType::Number);
        let mut maps = vec![
            Self::new(map::CHAINS, family, &[Slot], MapValueType::Verdict),
            Self::new(map::TARGETS, family, &[Slot], MapValueType::Verdict),
            Self::new(map::SERVICES, family, service, MapValueType::Number),
            Self::new(map::INSIDE, family, service, MapValueType::Number),
            Self::new(map::OUTSIDE, family, service, MapValueType::Number),
            Self::new(map::ENDPOINTS, family, &[Address, Protocol, Port, Slot], MapValueType::Endpoint),
            Self::new(map::MEMBERS, family, &[Address, Protocol, Port, Slot], MapValueType::Number),
            Self::pairs(map::HAIRPIN, family),
            Self::addresses(map::ADDRESSES, family),
            Self::new(map::GUARDED, family, service, MapValueType::None),
            Self { kind: MapKind::Dynamic { size: affinity_limit }, ..affinity },
        ];

        for protocol in map::PROTOCOLS {
            let sources =
                Self::new(map::sources(protocol), family, &[Address, Port, Address], MapValueType::None);
            maps.push(Self { kind: MapKind::Interval, ..sources });
        }
        maps
    }

    /// Gives the map a fixed size, if `capacity` has one for it.
    pub(super) fn with_capacity(self, capacity: Option<MapCapacity>) -> Self {
        match capacity.and_then(|capacity| capacity.size_of_map(self.name)) {
            Some(size) => Self { kind: MapKind::Fixed { size }, ..self },
            None => self,
        }
    }

    fn encode(&self, id: u32, out: &mut AttributeWriter<'_>) {
        let mut set_flags = match self.data {
            MapValueType::None => 0,
            MapValueType::Verdict | MapValueType::Number | MapValueType::Endpoint => NFT_SET_MAP,
        };
        match self.kind {
            MapKind::Growing | MapKind::Fixed { .. } => {}
            MapKind::Dynamic { .. } => set_flags |= NFT_SET_TIMEOUT | NFT_SET_EVAL,
            MapKind::Interval => set_flags |= NFT_SET_INTERVAL | NFT_SET_CONCAT,
        }

        out.string(NFTA_SET_NAME, self.name);
        out.put_u32(NFTA_SET_FLAGS, set_flags);
        out.put_u32(NFTA_SET_KEY_TYPE, concatenated_type(self.key, self.family));
        out.put_u32(NFTA_SET_KEY_LEN, concatenated_length(self.key, self.family));
        match self.data {
            MapValueType::None => {}
            MapValueType::Verdict => out.put_u32(NFTA_SET_DATA_TYPE, NFT_DATA_VERDICT),
            MapValueType::Number => encode_value_type(out, &[KeyField::Slot], self.family),
            MapValueType::Endpoint => {
                encode_value_type(out, &[KeyField::Address, KeyField::Port], self.family)
            }
        }

        match self.kind {
            MapKind::Growing => {}
            MapKind::Fixed { size } | MapKind::Dynamic { size } => {
                out.nested(NFTA_SET_DESC, |desc| desc.put_u32(NFTA_SET_DESC_SIZE, size));
            }
            MapKind::Interval => {
                out.nested(NFTA_SET_DESC, |desc| {
                    desc.nested(NFTA_SET_DESC_CONCAT, |parts| self.encode_field_lengths(parts))
                });
            }
        }
        out.put_u32(NFTA_SET_ID, id);
    }

    fn encode_field_lengths(&self, out: &mut AttributeWriter<'_>) {
        for field in self.key {
            out.nested(NFTA_LIST_ELEM, |part| part.put_u32(NFTA_SET_FIELD_LEN, field.length(self.family)));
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
        self.messages()
            .message(NftMessageType::NewTable, flags::CREATE, |out| out.put_u32(NFTA_TABLE_FLAGS, 0));
    }

    /// Creates the table, failing if it already exists.
    pub(super) fn new_table_exclusive(&mut self) {
        let exclusive = flags::CREATE | flags::EXCLUSIVE;
        self.messages().message(NftMessageType::NewTable, exclusive, |out| out.put_u32(NFTA_TABLE_FLAGS, 0));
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
        self.messages().message(NftMessageType::DeleteChain, 0, |out| out.string(NFTA_CHAIN_NAME, name));
    }

    pub(super) fn rule(&mut self, chain: &str, expressions: &[Expr]) {
        self.rule_with_comment(chain, expressions, "");
    }

    /// Appends a rule with a comment that `nft` displays.
    pub(super) fn rule_with_comment(&mut self, chain: &str, expressions: &[Expr], comment: &str) {
        self.messages().rule(chain, comment, |out| {
            for expression in expressions {
                expression.encode(out);
            }
        });
    }

    /// Adds or deletes elements of one map. `encoded` must be under 64 KiB.
    pub(super) fn elements(&mut self, operation: NftMessageType, map: &str, encoded: &[u8]) {
        self.messages().elements(operation, map, encoded);
    }
}
