//! The fixed part of a table: its maps, its hooks, and the rules that lead into them.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use super::expr::{Expr, Register, Side, Verdict, look_up_number};
use super::object::{Hook, MapShape};
use crate::{Config, Family};

/// Names of maps and sets. Like those of chains, they are no words of the `nft` program's language, which could not list them.
pub(super) mod map {
    pub(in crate::nftables) const SERVICES: &str = "services";
    pub(in crate::nftables) const CHAINS: &str = "steps";
    pub(in crate::nftables) const TARGETS: &str = "targets";
    pub(in crate::nftables) const INSIDE: &str = "inside";
    pub(in crate::nftables) const OUTSIDE: &str = "outside";
    pub(in crate::nftables) const ENDPOINTS: &str = "endpoints";
    pub(in crate::nftables) const MEMBERS: &str = "members";
    pub(in crate::nftables) const AFFINITY: &str = "affinity";
    pub(in crate::nftables) const HAIRPIN: &str = "hairpin";
    pub(in crate::nftables) const ADDRESSES: &str = "addresses";
    pub(in crate::nftables) const GUARDED: &str = "guarded";
    pub(in crate::nftables) const SOURCES: &str = "sources";
}

/// `RTN_LOCAL`: an address of this machine.
const LOCAL: u32 = 2;
/// `IPS_SEEN_REPLY`: the packet is an answer, or one has been seen.
const ANSWERED: u32 = 1 << 1;
/// `IPS_DST_NAT`: the connection's destination was rewritten.
const DESTINATION_REWRITTEN: u32 = 1 << 5;
/// Clients remembered at most, over all services.
const AFFINITY_LIMIT: u32 = 1 << 18;

/// What the fixed part depends on.
#[derive(Debug, Clone)]
pub(super) struct Layout {
    pub(super) family: Family,
    inside: Vec<IpNet>,
    /// Names of interfaces as the kernel compares them: whole with their padding, or beginnings.
    interfaces: Vec<Vec<u8>>,
    services: Vec<IpNet>,
    node_ports: Vec<IpNet>,
    mark: u32,
}

/// Which registers hold what: client, address, protocol, port, slot, endpoint, side by side.
#[derive(Debug, Clone, Copy)]
pub(super) struct Registers {
    /// Registers per address.
    pub(super) width: u32,
    pub(super) client: Register,
    pub(super) address: Register,
    pub(super) protocol: Register,
    port: Register,
    /// The slot, and after it the endpoint; where no slot is used, the endpoint begins here.
    pub(super) slot: Register,
}

/// A chain of the fixed part.
pub(super) struct FixedChain {
    pub(super) name: &'static str,
    pub(super) hook: Option<Hook>,
    pub(super) rules: Vec<Vec<Expr>>,
}

impl Layout {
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
            inside: of_family(&config.cluster_cidrs),
            interfaces: config.cluster_interfaces.iter().map(|name| interface_bytes(name)).collect(),
            services: of_family(&config.service_cidrs),
            node_ports: of_family(&config.node_port_addresses),
            mark: 1 << config.masquerade_bit,
        }
    }

    /// All registers are in use with IPv6: four addresses' worth less two.
    pub(super) fn registers(&self) -> Registers {
        let width = match self.family {
            Family::V4 => 1,
            Family::V6 => 4,
        };
        Registers {
            width,
            client: 0,
            address: width,
            protocol: 2 * width,
            port: 2 * width + 1,
            slot: 2 * width + 2,
        }
    }

    pub(super) fn maps(&self) -> Vec<MapShape<'static>> {
        MapShape::all(self.family, AFFINITY_LIMIT)
    }

    pub(super) fn chains(&self) -> Vec<FixedChain> {
        let plain = |name, rules| FixedChain { name, hook: None, rules };
        let hooked = |name, hook, rules| FixedChain { name, hook: Some(hook), rules };
        let jump = |chain: &str| vec![vec![Expr::Verdict(Verdict::Jump(chain.to_owned()))]];
        vec![
            plain("refuse", self.reject()),
            plain("origin", self.origin(false)),
            plain("origin-node", self.origin(true)),
            plain("dispatch", self.dispatch()),
            plain("stray", self.stray()),
            hooked("prerouting", Hook::PREROUTING, jump("dispatch")),
            hooked("output", Hook::OUTPUT, jump("dispatch")),
            hooked("postrouting", Hook::POSTROUTING, self.postrouting()),
            hooked("forward", Hook::FORWARD, jump("stray")),
            hooked("sent", Hook::SENT, jump("stray")),
        ]
    }

    /// Whether the table does something without any service.
    pub(super) fn guards(&self) -> bool {
        !self.services.is_empty()
    }

    /// Whether this is an address of a service that nobody else can have.
    pub(super) fn is_cluster_ip(&self, address: IpAddr) -> bool {
        self.services.iter().any(|net| net.contains(&address))
    }

    /// Packets that are still on their way to a cluster IP: no service took them, and beyond this machine nobody has it. The machine
    /// itself may: a DNS cache for its pods takes the address of the cluster's DNS. Answers pass: a client whose address lies in the range
    /// is somebody's machine.
    fn stray(&self) -> Vec<Vec<Expr>> {
        let elsewhere = vec![Expr::AddressKind(0, Side::Destination), Expr::Unequal(0, native(LOCAL))];
        let rule = |net, end: &[Expr]| {
            [self.belongs(Side::Destination, net, true), elsewhere.clone(), end.to_vec()].concat()
        };
        let known = [
            Expr::Address(0, self.family, Side::Destination),
            Expr::Contains(0, map::ADDRESSES),
            Expr::Verdict(Verdict::Goto("refuse".to_owned())),
        ];
        let drop = [Expr::Verdict(Verdict::Drop)];
        let answer = [
            Expr::Status(0),
            Expr::Bits(0, native(ANSWERED), native(0)),
            Expr::Unequal(0, native(0)),
            Expr::Verdict(Verdict::Accept),
        ];
        self.services
            .iter()
            .flat_map(|net| [rule(net, &answer), rule(net, &known), rule(net, &drop)])
            .collect()
    }

    fn dispatch(&self) -> Vec<Vec<Expr>> {
        let finish = |mut rule: Vec<Expr>, node_port| {
            rule.extend(self.service_key(node_port));
            rule.extend(self.follow(map::SERVICES, map::CHAINS));
            rule
        };
        let mut rules = vec![self.guard(), finish(vec![], false)];
        let mut local = is_kind(LOCAL, Side::Destination);
        let loopback = match self.family {
            Family::V4 => IpNet::new_assert(Ipv4Addr::LOCALHOST.into(), 8),
            Family::V6 => IpNet::new_assert(Ipv6Addr::LOCALHOST.into(), 128),
        };
        local.extend(self.belongs(Side::Destination, &loopback, false));
        let listed = self.node_ports.iter().map(|net| self.belongs(Side::Destination, net, true));
        let ranges = listed.chain(self.node_ports.is_empty().then(Vec::new));
        rules.extend(ranges.map(|range| finish([local.clone(), range].concat(), true)));
        rules
    }

    /// Drops what comes to a guarded address from a source that is not among its own.
    fn guard(&self) -> Vec<Expr> {
        let registers = self.registers();
        let mut rule = self.service_key(false);
        rule.push(Expr::Contains(registers.address, map::GUARDED));
        rule.extend(self.service_key(false));
        rule.push(Expr::Address(registers.slot, self.family, Side::Source));
        rule.push(Expr::Lacks(registers.address, map::SOURCES));
        rule.push(Expr::Verdict(Verdict::Drop));
        rule
    }

    /// Traffic from pods and from this node may use any endpoint, other traffic those on this node only.
    fn origin(&self, node_port: bool) -> Vec<Vec<Expr>> {
        let finish = |mut rule: Vec<Expr>, map| {
            rule.extend(self.service_key(node_port));
            rule.extend(self.follow(map, map::TARGETS));
            rule
        };
        let mut rules: Vec<_> = self
            .inside
            .iter()
            .map(|net| finish(self.belongs(Side::Source, net, true), map::INSIDE))
            .collect();
        let behind = |name: &Vec<u8>| vec![Expr::Interface(0), Expr::Equal(0, name.clone())];
        rules.extend(self.interfaces.iter().map(|name| finish(behind(name), map::INSIDE)));
        let mut from_node = is_kind(LOCAL, Side::Source);
        from_node.extend(self.mark());
        rules.push(finish(from_node, map::INSIDE));
        rules.push(finish(vec![], map::OUTSIDE));
        rules
    }

    fn reject(&self) -> Vec<Vec<Expr>> {
        let tcp = vec![Expr::Protocol(0), Expr::Equal(0, vec![6]), Expr::Reset];
        vec![tcp, vec![Expr::Unreachable(self.family)]]
    }

    fn postrouting(&self) -> Vec<Vec<Expr>> {
        let width = self.registers().width;
        let marked = vec![
            Expr::Mark(0),
            Expr::Bits(0, native(self.mark), native(0)),
            Expr::Equal(0, native(self.mark)),
            Expr::Mark(0),
            Expr::Bits(0, native(!self.mark), native(0)),
            Expr::SetMark(0),
            Expr::Masquerade,
        ];
        let hairpin = vec![
            Expr::Status(0),
            Expr::Bits(0, native(DESTINATION_REWRITTEN), native(0)),
            Expr::Unequal(0, native(0)),
            Expr::Address(0, self.family, Side::Source),
            Expr::Address(width, self.family, Side::Destination),
            Expr::Contains(0, map::HAIRPIN),
            Expr::Masquerade,
        ];
        vec![marked, hairpin]
    }

    /// Address, protocol and port of the service into the registers.
    pub(super) fn service_key(&self, node_port: bool) -> Vec<Expr> {
        let registers = self.registers();
        let address = if node_port {
            Expr::Immediate(registers.address, address_bytes(self.family.unspecified()))
        } else {
            Expr::Address(registers.address, self.family, Side::Destination)
        };
        vec![address, Expr::Protocol(registers.protocol), Expr::Port(registers.port)]
    }

    /// Goes where the map leads for the service key. The map holds numbers of chains, not chains, because the kernel follows
    /// every chain named in a map to look for loops whenever the map changes.
    fn follow(&self, services: &'static str, chains: &'static str) -> Vec<Expr> {
        let registers = self.registers();
        let mut way = look_up_number(registers.address, services, registers.slot).to_vec();
        way.push(Expr::Dispatch(registers.slot, chains));
        way
    }

    /// Marks the packet for masquerading.
    pub(super) fn mark(&self) -> Vec<Expr> {
        vec![Expr::Mark(0), Expr::Bits(0, native(!self.mark), native(self.mark)), Expr::SetMark(0)]
    }

    /// Marks packets from outside of the cluster; without knowledge of the cluster's addresses and interfaces nobody is outside.
    pub(super) fn mark_outsiders(&self) -> Vec<Vec<Expr>> {
        if self.inside.is_empty() && self.interfaces.is_empty() {
            return vec![];
        }
        let mut rule: Vec<_> =
            self.inside.iter().flat_map(|net| self.belongs(Side::Source, net, false)).collect();
        let elsewhere = |name: &Vec<u8>| [Expr::Interface(0), Expr::Unequal(0, name.clone())];
        rule.extend(self.interfaces.iter().flat_map(elsewhere));
        rule.extend(self.mark());
        vec![rule]
    }

    fn belongs(&self, side: Side, net: &IpNet, wanted: bool) -> Vec<Expr> {
        belongs(self.family, side, net, wanted)
    }
}

/// Goes on if the address is (or is not) in the network.
pub(super) fn belongs(family: Family, side: Side, net: &IpNet, wanted: bool) -> Vec<Expr> {
    let (mask, value) = (address_bytes(net.netmask()), address_bytes(net.network()));
    let flip = vec![0; mask.len()];
    let compare = if wanted { Expr::Equal(0, value) } else { Expr::Unequal(0, value) };
    vec![Expr::Address(0, family, side), Expr::Bits(0, mask, flip), compare]
}

fn is_kind(kind: u32, side: Side) -> Vec<Expr> {
    vec![Expr::AddressKind(0, side), Expr::Equal(0, native(kind))]
}

/// A name with its padding; one that ends in a star without both.
fn interface_bytes(name: &str) -> Vec<u8> {
    const LENGTH: usize = 16;
    match name.strip_suffix('*') {
        Some(beginning) => beginning.as_bytes().to_vec(),
        None => {
            let mut bytes = name.as_bytes().to_vec();
            bytes.resize(LENGTH, 0);
            bytes
        }
    }
}

/// Numbers in registers, other than those of packets, are in the machine's byte order.
pub(super) fn native(value: u32) -> Vec<u8> {
    value.to_ne_bytes().to_vec()
}

pub(super) fn address_bytes(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}
