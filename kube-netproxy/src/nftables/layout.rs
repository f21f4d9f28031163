//! The static part of the Service table: its maps, base chains and dispatch rules.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use super::expr::{AddressField, Expr, Register, Verdict, lookup_number};
use super::map;
use super::object::{BaseChainHook, MapSpec, hooks};
use crate::{Config, Family, Protocol};

/// `RTN_LOCAL`: the address belongs to this host.
const RTN_LOCAL: u32 = 2;
/// `IPS_SEEN_REPLY`: the packet is a reply, or the connection has seen one.
const IPS_SEEN_REPLY: u32 = 1 << 1;
/// `IPS_DST_NAT`: the connection was DNATed.
pub(super) const IPS_DST_NAT: u32 = 1 << 5;
/// Maximum number of session affinity entries, across all Services.
const AFFINITY_LIMIT: u32 = 1 << 18;

/// The configuration that determines the static part of the Service table.
#[derive(Debug, Clone)]
pub(super) struct TableLayout {
    pub(super) family: Family,
    cluster_cidrs: Vec<IpNet>,
    /// Cluster interface names as the kernel compares them: NUL-padded for an exact match, unpadded for a prefix.
    interfaces: Vec<Vec<u8>>,
    service_cidrs: Vec<IpNet>,
    node_port_cidrs: Vec<IpNet>,
    mark: u32,
}

/// The nftables register allocation: an address for the affinity key, the Service's address, protocol and port, an
/// endpoint index and an endpoint, in consecutive registers.
#[derive(Debug, Clone, Copy)]
pub(super) struct RegisterLayout {
    /// Number of registers that one IP address occupies.
    pub(super) width: u32,
    pub(super) affinity: Register,
    pub(super) address: Register,
    protocol: Register,
    port: Register,
    /// The register for the index into the Service's endpoint list, followed by the endpoint. In a rule that
    /// uses no index, the endpoint starts in this register.
    pub(super) slot: Register,
}

/// A chain that exists regardless of the Services.
pub(super) struct StaticChain {
    pub(super) name: &'static str,
    pub(super) hook: Option<BaseChainHook>,
    pub(super) rules: Vec<Vec<Expr>>,
}

impl TableLayout {
    pub(super) fn new(family: Family, config: &Config) -> Self {
        let of_family = |list: &[IpNet]| -> Vec<IpNet> {
            let mut nets: Vec<_> =
                list.iter().filter(|net| Family::of(net.addr()) == family).copied().collect();
            nets.sort();
            nets.dedup();
            nets
        };
        Self {
            family,
            cluster_cidrs: of_family(&config.cluster_cidrs),
            interfaces: config.cluster_interfaces.iter().map(|name| interface_bytes(name)).collect(),
            service_cidrs: of_family(&config.service_cidrs),
            node_port_cidrs: of_family(&config.node_port_addresses),
            mark: 1 << config.masquerade_bit,
        }
    }

    /// Returns the register allocation for this IP family. IPv6 uses all of the registers.
    pub(super) fn registers(&self) -> RegisterLayout {
        let width = match self.family {
            Family::V4 => 1,
            Family::V6 => 4,
        };
        RegisterLayout {
            width,
            affinity: 0,
            address: width,
            protocol: 2 * width,
            port: 2 * width + 1,
            slot: 2 * width + 2,
        }
    }

    pub(super) fn maps(&self) -> Vec<MapSpec<'static>> {
        MapSpec::all(self.family, AFFINITY_LIMIT)
    }

    pub(super) fn chains(&self) -> Vec<StaticChain> {
        let plain = |name, rules| StaticChain { name, hook: None, rules };
        let hooked = |name, hook, rules| StaticChain { name, hook: Some(hook), rules };
        let jump = |chain: &str| vec![vec![Expr::Verdict(Verdict::Jump(chain.to_owned()))]];
        vec![
            plain("refuse", reject_rules(self.family)),
            plain("origin", self.origin_rules(false)),
            plain("origin-node", self.origin_rules(true)),
            plain("restrict", map::PROTOCOLS.map(|protocol| self.source_range_rule(protocol)).into()),
            plain("dispatch", self.dispatch_rules()),
            plain("stray", self.unmatched_rules()),
            hooked("prerouting", hooks::PREROUTING, jump("dispatch")),
            hooked("output", hooks::OUTPUT, jump("dispatch")),
            hooked("postrouting", hooks::POSTROUTING, self.postrouting_rules()),
            hooked("forward", hooks::FORWARD, jump("stray")),
            hooked("sent", hooks::OUTPUT_FILTER, jump("stray")),
        ]
    }

    /// Whether there are Service CIDRs to block, so that the table is needed even without Services.
    pub(super) fn has_service_cidrs(&self) -> bool {
        !self.service_cidrs.is_empty()
    }

    /// Whether the address is in a Service CIDR.
    pub(super) fn is_cluster_ip(&self, address: IpAddr) -> bool {
        self.service_cidrs.iter().any(|net| net.contains(&address))
    }

    /// Builds the rules that reject or drop packets to the Service CIDRs that no Service DNATed, since no
    /// other host has those addresses. Local addresses are exempt, because a node-local DNS cache binds the
    /// cluster DNS IP. Replies are accepted, because a real client's address may lie in the range.
    fn unmatched_rules(&self) -> Vec<Vec<Expr>> {
        let not_local = vec![
            Expr::AddressType(0, AddressField::Destination),
            Expr::NotEqual(0, host_order_bytes(RTN_LOCAL)),
        ];
        let rule = |net, end: &[Expr]| {
            [self.match_cidr(AddressField::Destination, net, true), not_local.clone(), end.to_vec()].concat()
        };
        let reject_allocated = [
            Expr::Address(0, self.family, AddressField::Destination),
            Expr::InSet(0, map::ADDRESSES),
            Expr::Verdict(Verdict::Goto("refuse".to_owned())),
        ];
        let drop = [Expr::Verdict(Verdict::Drop)];
        let accept_reply = [
            Expr::CtStatus(0),
            Expr::Bitwise(0, host_order_bytes(IPS_SEEN_REPLY), host_order_bytes(0)),
            Expr::NotEqual(0, host_order_bytes(0)),
            Expr::Verdict(Verdict::Accept),
        ];
        self.service_cidrs
            .iter()
            .flat_map(|net| [rule(net, &accept_reply), rule(net, &reject_allocated), rule(net, &drop)])
            .collect()
    }

    fn dispatch_rules(&self) -> Vec<Vec<Expr>> {
        let finish = |mut rule: Vec<Expr>, node_port| {
            rule.extend(self.service_key(node_port));
            rule.extend(self.goto_service_chain(map::SERVICES, map::CHAINS));
            rule
        };
        let mut restrict = self.service_key(false);
        restrict.push(Expr::InSet(self.registers().address, map::GUARDED));
        restrict.push(Expr::Verdict(Verdict::Jump("restrict".to_owned())));

        let mut rules = vec![restrict, finish(vec![], false)];
        let mut local = match_address_type(RTN_LOCAL, AddressField::Destination);
        let loopback = match self.family {
            Family::V4 => IpNet::new_assert(Ipv4Addr::LOCALHOST.into(), 8),
            Family::V6 => IpNet::new_assert(Ipv6Addr::LOCALHOST.into(), 128),
        };
        local.extend(self.match_cidr(AddressField::Destination, &loopback, false));
        let listed =
            self.node_port_cidrs.iter().map(|net| self.match_cidr(AddressField::Destination, net, true));
        let ranges = listed.chain(self.node_port_cidrs.is_empty().then(Vec::new));
        rules.extend(ranges.map(|range| finish([local.clone(), range].concat(), true)));
        rules
    }

    /// Builds the rule that drops traffic to a restricted address from outside its `loadBalancerSourceRanges`.
    fn source_range_rule(&self, protocol: Protocol) -> Vec<Expr> {
        let width = self.registers().width;
        vec![
            Expr::Protocol(0),
            Expr::Equal(0, vec![protocol.number()]),
            Expr::Address(0, self.family, AddressField::Destination),
            Expr::Port(width),
            Expr::Address(width + 1, self.family, AddressField::Source),
            Expr::NotInSet(0, map::sources(protocol)),
            Expr::Verdict(Verdict::Drop),
        ]
    }

    /// Builds the rules for `externalTrafficPolicy: Local`: traffic from pods and from this node may use any
    /// endpoint, other traffic only local endpoints.
    fn origin_rules(&self, node_port: bool) -> Vec<Vec<Expr>> {
        let finish = |mut rule: Vec<Expr>, map| {
            rule.extend(self.service_key(node_port));
            rule.extend(self.goto_service_chain(map, map::TARGETS));
            rule
        };
        let mut rules: Vec<_> = self
            .cluster_cidrs
            .iter()
            .map(|net| finish(self.match_cidr(AddressField::Source, net, true), map::INSIDE))
            .collect();
        let from_interface = |name: &Vec<u8>| vec![Expr::Interface(0), Expr::Equal(0, name.clone())];
        rules.extend(self.interfaces.iter().map(|name| finish(from_interface(name), map::INSIDE)));
        let mut from_node = match_address_type(RTN_LOCAL, AddressField::Source);
        from_node.extend(self.mark());
        rules.push(finish(from_node, map::INSIDE));
        rules.push(finish(vec![], map::OUTSIDE));
        rules
    }

    fn postrouting_rules(&self) -> Vec<Vec<Expr>> {
        let width = self.registers().width;
        let marked = vec![
            Expr::Mark(0),
            Expr::Bitwise(0, host_order_bytes(self.mark), host_order_bytes(0)),
            Expr::Equal(0, host_order_bytes(self.mark)),
            Expr::Mark(0),
            Expr::Bitwise(0, host_order_bytes(!self.mark), host_order_bytes(0)),
            Expr::SetMark(0),
            Expr::Masquerade,
        ];
        let hairpin = vec![
            Expr::CtStatus(0),
            Expr::Bitwise(0, host_order_bytes(IPS_DST_NAT), host_order_bytes(0)),
            Expr::NotEqual(0, host_order_bytes(0)),
            Expr::Address(0, self.family, AddressField::Source),
            Expr::Address(width, self.family, AddressField::Destination),
            Expr::InSet(0, map::HAIRPIN),
            Expr::Masquerade,
        ];
        vec![marked, hairpin]
    }

    /// Loads the Service's address, protocol and port into the registers.
    pub(super) fn service_key(&self, node_port: bool) -> Vec<Expr> {
        let registers = self.registers();
        let mut key = self.service_address(registers.address, node_port);
        key.extend([Expr::Protocol(registers.protocol), Expr::Port(registers.port)]);
        key
    }

    /// Loads the Service's address, the client's, the protocol and the port, over the [`service_key`](Self::service_key).
    /// `nft` reads a masked address only at the start of a key.
    pub(super) fn affinity_key(&self, node_port: bool) -> Vec<Expr> {
        let registers = self.registers();
        let mut key = self.service_address(registers.affinity, node_port);
        key.push(Expr::Address(registers.address, self.family, AddressField::Source));
        key.extend([Expr::Protocol(registers.protocol), Expr::Port(registers.port)]);
        key
    }

    /// A node port has the unspecified address. A constant would be simpler than a mask, but `nft` lists it without a
    /// type, and cannot load that.
    fn service_address(&self, to: Register, node_port: bool) -> Vec<Expr> {
        let zeros = address_bytes(self.family.unspecified());
        let mask = node_port.then(|| Expr::Bitwise(to, zeros.clone(), zeros));
        [Expr::Address(to, self.family, AddressField::Destination)].into_iter().chain(mask).collect()
    }

    /// Dispatches a packet to the chain for its Service address, protocol and port. The Service map holds
    /// chain IDs instead of verdicts, because on every change to a verdict map the kernel checks all of its
    /// chains for loops.
    fn goto_service_chain(&self, services: &'static str, chains: &'static str) -> Vec<Expr> {
        let registers = self.registers();
        let mut exprs = lookup_number(registers.address, services, registers.slot).to_vec();
        exprs.push(Expr::VerdictMap(registers.slot, chains));
        exprs
    }

    /// Marks the packet for masquerading.
    pub(super) fn mark(&self) -> Vec<Expr> {
        vec![
            Expr::Mark(0),
            Expr::Bitwise(0, host_order_bytes(!self.mark), host_order_bytes(self.mark)),
            Expr::SetMark(0),
        ]
    }

    /// Builds the rule that marks traffic from outside the cluster for masquerading. Without cluster CIDRs or
    /// interfaces, no traffic counts as external.
    pub(super) fn mark_external_rules(&self) -> Vec<Vec<Expr>> {
        if self.cluster_cidrs.is_empty() && self.interfaces.is_empty() {
            return vec![];
        }
        let mut rule: Vec<_> = self
            .cluster_cidrs
            .iter()
            .flat_map(|net| self.match_cidr(AddressField::Source, net, false))
            .collect();
        let other_interface = |name: &Vec<u8>| [Expr::Interface(0), Expr::NotEqual(0, name.clone())];
        rule.extend(self.interfaces.iter().flat_map(other_interface));
        rule.extend(self.mark());
        vec![rule]
    }

    fn match_cidr(&self, side: AddressField, net: &IpNet, is_member: bool) -> Vec<Expr> {
        match_cidr(self.family, side, net, is_member)
    }
}

/// Builds the rules that reject every packet, so that the sender fails at once.
pub(super) fn reject_rules(family: Family) -> Vec<Vec<Expr>> {
    let tcp = vec![Expr::Protocol(0), Expr::Equal(0, vec![6]), Expr::Reset];
    vec![tcp, vec![Expr::Unreachable(family)]]
}

/// Matches if the address is in `net`, or, when `is_member` is false, if it is not.
pub(super) fn match_cidr(family: Family, side: AddressField, net: &IpNet, is_member: bool) -> Vec<Expr> {
    let mask = address_bytes(net.netmask());
    let value = address_bytes(net.network());
    let xor = vec![0; mask.len()];
    let compare = if is_member { Expr::Equal(0, value) } else { Expr::NotEqual(0, value) };
    vec![Expr::Address(0, family, side), Expr::Bitwise(0, mask, xor), compare]
}

fn match_address_type(kind: u32, side: AddressField) -> Vec<Expr> {
    vec![Expr::AddressType(0, side), Expr::Equal(0, host_order_bytes(kind))]
}

/// Encodes an interface name: NUL-padded for an exact match or, if it ends in `*`, as an unpadded prefix.
fn interface_bytes(name: &str) -> Vec<u8> {
    const LENGTH: usize = 16;
    match name.strip_suffix('*') {
        Some(prefix) => prefix.as_bytes().to_vec(),
        None => {
            let mut bytes = name.as_bytes().to_vec();
            bytes.resize(LENGTH, 0);
            bytes
        }
    }
}

/// Encodes a register value in host byte order, which applies to everything except packet data.
pub(super) fn host_order_bytes(value: u32) -> Vec<u8> {
    value.to_ne_bytes().to_vec()
}

pub(super) fn address_bytes(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}
