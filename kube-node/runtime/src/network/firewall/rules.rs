//! The nftables rules that decide which packets the host firewall is to accept. Performs no I/O.
//!
//! `accept` only ends one of these chains. The packet then meets the host firewall, with or without the mark.

use ipnet::IpNet;
use kube_netproxy_netlink::table::BaseChainHook;
use kube_node_seam::Protocol;

use super::firewalld::{Origin, ZoneRules};
use super::{FirewallConfig, PortRange};
use crate::network::family::IpFamily;
use crate::network::filter::protocol_number;
use crate::network::nft::{self, NetfilterHook, NftExpressions};

/// The name of the set of node IPs.
pub(super) const NODE_SET: &str = "nodes";
pub(super) const PROTOCOLS: [Protocol; 3] = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];

/// Marking follows the `mangle` chains at -150, which may overwrite the whole mark.
const MARK_PRIORITY: i32 = -140;
const GUARD_PRIORITY: i32 = MARK_PRIORITY + 1;
/// The mark is gone before routing rules, tunnels and postrouting chains can see it.
const UNMARK_PRIORITY: i32 = 1000;
/// The first SNAT of a connection wins, and kube-proxy masquerades at 100.
const SNAT_PRIORITY: i32 = 99;

/// Returns the name of the set of a protocol's declared host ports.
pub(super) fn port_set(protocol: Protocol) -> &'static str {
    match protocol {
        Protocol::Tcp => "tcp-ports",
        Protocol::Udp => "udp-ports",
        Protocol::Sctp => "sctp-ports",
    }
}

/// A base chain with its rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Chain {
    pub(super) name: &'static str,
    hook: NetfilterHook,
    priority: i32,
    pub(super) rules: Vec<NftExpressions>,
}

impl Chain {
    fn new(name: &'static str, hook: NetfilterHook, priority: i32, rules: Vec<NftExpressions>) -> Self {
        Self { name, hook, priority, rules }
    }

    pub(super) fn base_chain(&self) -> BaseChainHook {
        BaseChainHook { priority: self.priority, ..self.hook.base_chain() }
    }
}

/// Returns the chains of one IP family. `zones` is set if firewalld trusts the pods' interfaces.
pub(super) fn chains(
    config: &FirewallConfig,
    family: IpFamily,
    service_cidrs: &[IpNet],
    zones: Option<&ZoneRules>,
) -> Vec<Chain> {
    use NetfilterHook::{Forward, Input, Postrouting};

    let pods = family.filter_cidrs(&config.pod_cidrs);
    let rules = RuleBuilder { config, family, pods, services: family.filter_cidrs(service_cidrs) };
    let unmark = vec![nft::clear_mark(config.mark())];

    let mut chains = vec![
        Chain::new("mark-input", Input, MARK_PRIORITY, rules.mark_input()),
        Chain::new("mark-forward", Forward, MARK_PRIORITY, rules.mark_forward()),
        Chain::new("unmark-input", Input, UNMARK_PRIORITY, unmark.clone()),
        Chain::new("unmark-forward", Forward, UNMARK_PRIORITY, unmark),
        Chain::new("node-source", Postrouting, SNAT_PRIORITY, rules.node_source()),
    ];
    if let Some(zones) = zones {
        chains.push(Chain::new("guard-input", Input, GUARD_PRIORITY, rules.guard(zones)));
        chains.push(Chain::new("guard-forward", Forward, GUARD_PRIORITY, rules.guard(zones)));
    }
    chains
}

struct RuleBuilder<'a> {
    config: &'a FirewallConfig,
    family: IpFamily,
    pods: Vec<IpNet>,
    services: Vec<IpNet>,
}

impl RuleBuilder<'_> {
    /// Admits pods and nodes to the cluster's ports and the declared ones. A pod of another node arrives with
    /// that node's address, because it is masqueraded.
    fn mark_input(&self) -> Vec<NftExpressions> {
        let from_outside = [
            nft::not_input_interface_prefix(&self.config.interface_prefix),
            self.pods.iter().flat_map(|pods| nft::source_not_in(*pods)).collect(),
            nft::source_not_in_set(self.family, NODE_SET),
        ];
        let mut rules = vec![
            nft::clear_mark(self.config.mark()),
            skip(from_outside.concat()),
            self.admit(nft::established()),
            // The probes between nodes are echo requests.
            self.admit(nft::icmp(self.family)),
        ];

        for range in &self.config.cluster_ports {
            rules.push(self.admit(to_ports(range)));
        }
        for protocol in PROTOCOLS {
            rules.push(self.admit(nft::to_port_in_set(protocol_number(protocol), port_set(protocol))));
        }
        rules
    }

    /// Admits all that pods send. Towards pods, it admits pods, nodes, and whatever was published.
    fn mark_forward(&self) -> Vec<NftExpressions> {
        let mut rules = vec![nft::clear_mark(self.config.mark()), self.admit(self.on_pod_interface())];
        for pods in &self.pods {
            // A pod of another node answers a node port's client through this one, and needs no more than that.
            let replies = if self.config.has_other_pod_interfaces { Vec::new() } else { nft::established() };
            rules.push(self.admit([nft::source_in(*pods), replies].concat()));
        }

        let to_outside = [
            nft::not_output_interface_prefix(&self.config.interface_prefix),
            self.pods.iter().flat_map(|pods| nft::destination_not_in(*pods)).collect(),
        ];
        rules.push(skip(to_outside.concat()));
        rules.push(self.admit(nft::established()));
        rules.extend(self.cluster_sources().map(|source| self.admit(source)));

        // Every other DNAT to a pod is a node port, a host port, an external IP or a load balancer.
        rules.extend(self.to_cluster_ips().map(skip));
        rules.push(self.admit(nft::dnated()));
        rules
    }

    /// Gives direct connections to other nodes' pods the node IP as their source. The kernel may prefer another
    /// address of the interface, such as a temporary IPv6 address, which those nodes do not admit.
    fn node_source(&self) -> Vec<NftExpressions> {
        let Some(node_ip) = self.config.node_ips.iter().find(|ip| self.family.matches(**ip)) else {
            return Vec::new();
        };

        let mut rules: Vec<_> = self.pods.iter().map(|pods| skip(nft::source_in(*pods))).collect();
        for pods in &self.pods {
            let is_direct = nft::not_output_interface_prefix(&self.config.interface_prefix);
            let to_remote_pod = [is_direct, nft::destination_in(*pods)].concat();
            for origin in [nft::source_is_local(), nft::dnated()] {
                rules.push([to_remote_pod.clone(), origin, nft::snat(*node_ip)].concat());
            }
        }
        rules
    }

    /// Drops what firewalld would accept in excess. It cannot match a mark, so it trusts the pods' interfaces,
    /// and it accepts every DNATed connection by itself.
    fn guard(&self, zones: &ZoneRules) -> Vec<NftExpressions> {
        let mut rules = vec![
            skip(nft::has_mark(self.config.mark())),
            skip(nft::established()),
            skip(nft::input_interface("lo")),
        ];
        rules.extend(zones.trusted.iter().filter_map(|origin| self.origin(origin)).map(skip));

        // Pods keep what they would have without the trust.
        rules.push(skip([self.on_pod_interface(), nft::dnated()].concat()));
        for (origin, range) in &zones.open_ports {
            if let Some(origin) = self.origin(origin) {
                rules.push(skip([self.on_pod_interface(), origin, to_ports(range)].concat()));
            }
        }
        rules.push([self.on_pod_interface(), nft::drop_packet()].concat());

        rules.extend(self.cluster_sources().map(skip));
        rules.extend(self.to_cluster_ips().map(|to| [to, nft::dnated(), nft::drop_packet()].concat()));
        rules
    }

    /// Returns the match for an origin, unless it is of the other IP family.
    fn origin(&self, origin: &Origin) -> Option<NftExpressions> {
        match origin {
            Origin::Any => Some(Vec::new()),
            Origin::Network(network) if self.family.matches(network.addr()) => Some(nft::source_in(*network)),
            Origin::Network(_) => None,
            Origin::Interface(name) => match name.strip_suffix(['+', '*']) {
                Some(prefix) => Some(nft::input_interface_prefix(prefix)),
                None => Some(nft::input_interface(name)),
            },
        }
    }

    fn on_pod_interface(&self) -> NftExpressions {
        nft::input_interface_prefix(&self.config.interface_prefix)
    }

    /// Returns a match for each pod CIDR, and one for the nodes.
    fn cluster_sources(&self) -> impl Iterator<Item = NftExpressions> {
        let pods = self.pods.iter().map(|pods| nft::source_in(*pods));
        pods.chain([nft::source_in_set(self.family, NODE_SET)])
    }

    fn to_cluster_ips(&self) -> impl Iterator<Item = NftExpressions> {
        self.services.iter().map(|services| nft::original_destination_in(*services))
    }

    fn admit(&self, condition: NftExpressions) -> NftExpressions {
        [condition, nft::set_mark(self.config.mark()), nft::accept()].concat()
    }
}

/// Leaves the matching packets to the host firewall.
fn skip(condition: NftExpressions) -> NftExpressions {
    [condition, nft::accept()].concat()
}

fn to_ports(range: &PortRange) -> NftExpressions {
    nft::to_port_range(protocol_number(range.protocol), &range.ports)
}
