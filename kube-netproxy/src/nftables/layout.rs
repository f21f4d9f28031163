//! The static part of the Service table: its maps, base chains and dispatch rules.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use super::expr::{AddressField, Expr, Register, SCRATCH, Verdict, address_width, lookup_number};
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

/// The kind of address at which a Service is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FrontendKind {
    /// One IP address of the Service.
    Address,
    /// A node port, which matches any address of the node.
    NodePort,
}

/// A chain that exists regardless of the Services.
pub(super) struct StaticChain {
    pub(super) name: &'static str,
    pub(super) hook: Option<BaseChainHook>,
    pub(super) rules: Vec<Vec<Expr>>,
}

impl StaticChain {
    /// A chain that is reached only from other chains.
    fn regular(name: &'static str, rules: Vec<Vec<Expr>>) -> Self {
        Self { name, hook: None, rules }
    }

    /// A base chain that only jumps to the chain `target`.
    fn entry(name: &'static str, hook: BaseChainHook, target: &str) -> Self {
        let jump = Expr::Verdict(Verdict::Jump(target.to_owned()));
        Self { name, hook: Some(hook), rules: vec![vec![jump]] }
    }
}

impl TableLayout {
    pub(super) fn new(family: Family, config: &Config) -> Self {
        Self {
            family,
            cluster_cidrs: sorted_cidrs(family, &config.cluster_cidrs),
            interfaces: config.cluster_interfaces.iter().map(|name| interface_bytes(name)).collect(),
            service_cidrs: sorted_cidrs(family, &config.service_cidrs),
            node_port_cidrs: sorted_cidrs(family, &config.node_port_addresses),
            mark: 1 << config.masquerade_bit,
        }
    }

    /// Returns the register allocation for this IP family. IPv6 uses all of the registers.
    pub(super) fn registers(&self) -> RegisterLayout {
        let width = address_width(self.family);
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
        vec![
            StaticChain::regular("refuse", reject_rules(self.family)),
            StaticChain::regular("origin", self.origin_rules(FrontendKind::Address)),
            StaticChain::regular("origin-node", self.origin_rules(FrontendKind::NodePort)),
            StaticChain::regular(
                "restrict",
                map::PROTOCOLS.map(|protocol| self.source_range_rule(protocol)).into(),
            ),
            StaticChain::regular("dispatch", self.dispatch_rules()),
            StaticChain::regular("stray", self.unmatched_rules()),
            StaticChain::entry("prerouting", hooks::PREROUTING, "dispatch"),
            StaticChain::entry("output", hooks::OUTPUT, "dispatch"),
            StaticChain {
                name: "postrouting",
                hook: Some(hooks::POSTROUTING),
                rules: self.postrouting_rules(),
            },
            StaticChain::entry("forward", hooks::FORWARD, "stray"),
            StaticChain::entry("sent", hooks::OUTPUT_FILTER, "stray"),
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
        let reject_allocated = [
            Expr::Address(SCRATCH, self.family, AddressField::Destination),
            Expr::InSet(SCRATCH, map::ADDRESSES),
            Expr::Verdict(Verdict::Goto("refuse".to_owned())),
        ];
        let drop = [Expr::Verdict(Verdict::Drop)];
        let accept_reply = [
            Expr::CtStatus(SCRATCH),
            Expr::Bitwise(SCRATCH, host_order_bytes(IPS_SEEN_REPLY), host_order_bytes(0)),
            Expr::NotEqual(SCRATCH, host_order_bytes(0)),
            Expr::Verdict(Verdict::Accept),
        ];

        let mut rules = Vec::new();
        for net in &self.service_cidrs {
            let mut unmatched = match_inside(AddressField::Destination, net);
            unmatched.push(Expr::AddressType(SCRATCH, AddressField::Destination));
            unmatched.push(Expr::NotEqual(SCRATCH, host_order_bytes(RTN_LOCAL)));

            rules.push([&unmatched[..], &accept_reply].concat());
            rules.push([&unmatched[..], &reject_allocated].concat());
            rules.push([&unmatched[..], &drop].concat());
        }
        rules
    }

    fn dispatch_rules(&self) -> Vec<Vec<Expr>> {
        let mut restrict = self.service_key(FrontendKind::Address);
        restrict.push(Expr::InSet(self.registers().address, map::GUARDED));
        restrict.push(Expr::Verdict(Verdict::Jump("restrict".to_owned())));
        let mut rules =
            vec![restrict, self.goto_service_chain(FrontendKind::Address, map::SERVICES, map::CHAINS)];

        // Node ports are served at the node's own addresses, except for the loopback ones.
        let loopback = match self.family {
            Family::V4 => IpNet::new_assert(Ipv4Addr::LOCALHOST.into(), 8),
            Family::V6 => IpNet::new_assert(Ipv6Addr::LOCALHOST.into(), 128),
        };
        let mut to_node = match_address_type(RTN_LOCAL, AddressField::Destination);
        to_node.extend(match_outside(AddressField::Destination, &loopback));
        let dispatch = self.goto_service_chain(FrontendKind::NodePort, map::SERVICES, map::CHAINS);

        if self.node_port_cidrs.is_empty() {
            rules.push([&to_node[..], &dispatch].concat());
        }
        for net in &self.node_port_cidrs {
            rules.push([&to_node[..], &match_inside(AddressField::Destination, net), &dispatch].concat());
        }
        rules
    }

    /// Builds the rule that drops traffic to a restricted address from outside its `loadBalancerSourceRanges`.
    fn source_range_rule(&self, protocol: Protocol) -> Vec<Expr> {
        // The set's key is the destination address, the port and the source address, in consecutive registers.
        let port = SCRATCH + self.registers().width;
        let source = port + 1;
        vec![
            Expr::Protocol(SCRATCH),
            Expr::Equal(SCRATCH, vec![protocol.number()]),
            Expr::Address(SCRATCH, self.family, AddressField::Destination),
            Expr::Port(port),
            Expr::Address(source, self.family, AddressField::Source),
            Expr::NotInSet(SCRATCH, map::sources(protocol)),
            Expr::Verdict(Verdict::Drop),
        ]
    }

    /// Builds the rules for `externalTrafficPolicy: Local`: traffic from pods and from this node may use any
    /// endpoint, other traffic only local endpoints.
    fn origin_rules(&self, kind: FrontendKind) -> Vec<Vec<Expr>> {
        let internal = self.goto_service_chain(kind, map::INSIDE, map::TARGETS);
        let mut rules = Vec::new();
        for net in &self.cluster_cidrs {
            rules.push([&match_inside(AddressField::Source, net)[..], &internal].concat());
        }
        for name in &self.interfaces {
            let from_interface = [Expr::Interface(SCRATCH), Expr::Equal(SCRATCH, name.clone())];
            rules.push([&from_interface[..], &internal].concat());
        }

        let from_node = match_address_type(RTN_LOCAL, AddressField::Source);
        rules.push([from_node, self.mark(), internal].concat());
        rules.push(self.goto_service_chain(kind, map::OUTSIDE, map::TARGETS));
        rules
    }

    /// Builds the rules that masquerade marked packets, and those of an endpoint that reaches itself through a Service.
    fn postrouting_rules(&self) -> Vec<Vec<Expr>> {
        let marked = vec![
            Expr::Mark(SCRATCH),
            Expr::Bitwise(SCRATCH, host_order_bytes(self.mark), host_order_bytes(0)),
            Expr::Equal(SCRATCH, host_order_bytes(self.mark)),
            Expr::Mark(SCRATCH),
            Expr::Bitwise(SCRATCH, host_order_bytes(!self.mark), host_order_bytes(0)),
            Expr::SetMark(SCRATCH),
            Expr::Masquerade,
        ];

        // The set's key is the source and the destination address, in consecutive registers.
        let destination = SCRATCH + self.registers().width;
        let hairpin = vec![
            Expr::CtStatus(SCRATCH),
            Expr::Bitwise(SCRATCH, host_order_bytes(IPS_DST_NAT), host_order_bytes(0)),
            Expr::NotEqual(SCRATCH, host_order_bytes(0)),
            Expr::Address(SCRATCH, self.family, AddressField::Source),
            Expr::Address(destination, self.family, AddressField::Destination),
            Expr::InSet(SCRATCH, map::HAIRPIN),
            Expr::Masquerade,
        ];
        vec![marked, hairpin]
    }

    /// Loads the Service's address, protocol and port into the registers.
    pub(super) fn service_key(&self, kind: FrontendKind) -> Vec<Expr> {
        let registers = self.registers();
        let mut key = self.service_address(registers.address, kind);
        key.extend([Expr::Protocol(registers.protocol), Expr::Port(registers.port)]);
        key
    }

    /// Loads the Service's address, the client's, the protocol and the port, over the [`service_key`](Self::service_key).
    /// `nft` reads a masked address only at the start of a key.
    pub(super) fn affinity_key(&self, kind: FrontendKind) -> Vec<Expr> {
        let registers = self.registers();
        let mut key = self.service_address(registers.affinity, kind);
        key.push(Expr::Address(registers.address, self.family, AddressField::Source));
        key.extend([Expr::Protocol(registers.protocol), Expr::Port(registers.port)]);
        key
    }

    /// A node port has the unspecified address. A constant would be simpler than a mask, but `nft` lists it without a
    /// type, and cannot load that.
    fn service_address(&self, to: Register, kind: FrontendKind) -> Vec<Expr> {
        let mut exprs = vec![Expr::Address(to, self.family, AddressField::Destination)];
        if kind == FrontendKind::NodePort {
            let zeros = address_bytes(self.family.unspecified());
            exprs.push(Expr::Bitwise(to, zeros.clone(), zeros));
        }
        exprs
    }

    /// Dispatches a packet to the chain for its Service address, protocol and port. The Service map holds
    /// chain IDs instead of verdicts, because on every change to a verdict map the kernel checks all of its
    /// chains for loops.
    fn goto_service_chain(
        &self,
        kind: FrontendKind,
        services: &'static str,
        chains: &'static str,
    ) -> Vec<Expr> {
        let registers = self.registers();
        let mut exprs = self.service_key(kind);
        exprs.extend(lookup_number(registers.address, services, registers.slot));
        exprs.push(Expr::VerdictMap(registers.slot, chains));
        exprs
    }

    /// Marks the packet for masquerading.
    pub(super) fn mark(&self) -> Vec<Expr> {
        vec![
            Expr::Mark(SCRATCH),
            Expr::Bitwise(SCRATCH, host_order_bytes(!self.mark), host_order_bytes(self.mark)),
            Expr::SetMark(SCRATCH),
        ]
    }

    /// Builds the rule that marks traffic from outside the cluster for masquerading. Without cluster CIDRs or
    /// interfaces, no traffic counts as external.
    pub(super) fn mark_external_rules(&self) -> Vec<Vec<Expr>> {
        if self.cluster_cidrs.is_empty() && self.interfaces.is_empty() {
            return vec![];
        }

        let mut rule = Vec::new();
        for net in &self.cluster_cidrs {
            rule.extend(match_outside(AddressField::Source, net));
        }
        for name in &self.interfaces {
            rule.extend([Expr::Interface(SCRATCH), Expr::NotEqual(SCRATCH, name.clone())]);
        }
        rule.extend(self.mark());
        vec![rule]
    }
}

/// Returns the CIDRs of one IP family, in an order that does not depend on the configuration's.
fn sorted_cidrs(family: Family, cidrs: &[IpNet]) -> Vec<IpNet> {
    let mut cidrs: Vec<_> = cidrs.iter().filter(|net| Family::of(net.addr()) == family).copied().collect();
    cidrs.sort();
    cidrs.dedup();
    cidrs
}

/// Builds the rules that reject every packet, so that the sender fails at once.
pub(super) fn reject_rules(family: Family) -> Vec<Vec<Expr>> {
    let tcp = vec![Expr::Protocol(SCRATCH), Expr::Equal(SCRATCH, vec![Protocol::Tcp.number()]), Expr::Reset];
    vec![tcp, vec![Expr::Unreachable(family)]]
}

/// Matches if the address is in `net`.
pub(super) fn match_inside(side: AddressField, net: &IpNet) -> Vec<Expr> {
    load_network(side, net, Expr::Equal(SCRATCH, address_bytes(net.network())))
}

/// Matches if the address is not in `net`.
pub(super) fn match_outside(side: AddressField, net: &IpNet) -> Vec<Expr> {
    load_network(side, net, Expr::NotEqual(SCRATCH, address_bytes(net.network())))
}

/// Loads the address under the netmask of `net`, and then applies `comparison`.
fn load_network(side: AddressField, net: &IpNet, comparison: Expr) -> Vec<Expr> {
    let mask = address_bytes(net.netmask());
    let xor = vec![0; mask.len()];
    vec![Expr::Address(SCRATCH, Family::of(net.addr()), side), Expr::Bitwise(SCRATCH, mask, xor), comparison]
}

fn match_address_type(kind: u32, side: AddressField) -> Vec<Expr> {
    vec![Expr::AddressType(SCRATCH, side), Expr::Equal(SCRATCH, host_order_bytes(kind))]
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
