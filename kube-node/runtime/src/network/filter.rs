//! The pod network's nftables table, which implements masquerading and host ports.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use kube_netproxy_netlink::message::{Ack, NetlinkBatch, flags};
use kube_netproxy_netlink::table::{NftMessageType, SUBSYSTEM, TableMessages};
use kube_node_seam::{Error, PortMapping, Protocol, Result};

use super::family::IpFamily;
use super::link::HostNetns;
use super::nft::{self, AddressSet, NetfilterHook, NftExpressions};

/// The desired contents of the nftables table for one IP family.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DesiredNftTable {
    pub(super) family: IpFamily,
    /// The node's pod CIDRs. Traffic from them that leaves the cluster is masqueraded.
    pub(super) pod_cidrs: Vec<IpNet>,
    /// The in-cluster destination CIDRs, which are not masqueraded.
    pub(super) cluster_cidrs: Vec<IpNet>,
    /// The host port mappings, each with its pod IP.
    pub(super) host_ports: Vec<(IpAddr, PortMapping)>,
    /// The name prefix of the pods' host-side interfaces.
    pub(super) interface_prefix: String,
}

const LOOPBACK: IpNet = IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(127, 0, 0, 0)), 8);
const MULTICAST: IpNet = IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(224, 0, 0, 0)), 4);
const LOOPBACK_6: IpNet = IpNet::new_assert(IpAddr::V6(Ipv6Addr::LOCALHOST), 128);
const MULTICAST_6: IpNet = IpNet::new_assert(IpAddr::V6(Ipv6Addr::new(0xff00, 0, 0, 0, 0, 0, 0, 0)), 8);

/// A list of nftables rules, each with the hook of its chain.
pub(super) type NftRules = Vec<(NetfilterHook, NftExpressions)>;

/// Replaces the nftables table with the desired contents.
pub(super) fn apply(host: &HostNetns, table: &str, desired: &DesiredNftTable) -> Result<()> {
    let mut hooks = vec![NetfilterHook::Postrouting, NetfilterHook::Prerouting, NetfilterHook::Output];
    // Only the guard of IPv4's loopback addresses filters input.
    if desired.family == IpFamily::V4 && !desired.host_ports.is_empty() {
        hooks.push(NetfilterHook::Input);
    }
    replace(host, desired.family, table, &hooks, &[], &rules(desired))
}

/// Replaces the table with exactly these chains, sets and rules in one transaction. There is no diffing,
/// because the table is small and dumping the current state would list all other tables too.
pub(super) fn replace(
    host: &HostNetns,
    family: IpFamily,
    table: &str,
    hooks: &[NetfilterHook],
    sets: &[AddressSet],
    rules: &[(NetfilterHook, NftExpressions)],
) -> Result<()> {
    let changes = delete_table_then(family, table, |messages| {
        new_table(messages);
        for hook in hooks {
            messages.chain(hook.name(), Some(hook.base_chain()));
        }
        for (id, set) in (1..).zip(sets) {
            set.write(family, id, messages);
        }
        for (hook, rule) in rules {
            messages.rule(hook.name(), "", |out| out.raw(rule));
        }
    });
    let replaced = host.netfilter_socket()?.request(changes, |_| {});
    replaced.map_err(Error::io("set the pod network's nftables rules"))
}

/// Builds a transaction that deletes the table if it exists, followed by the messages that `fill` writes.
fn delete_table_then(
    family: IpFamily,
    table: &str,
    fill: impl FnOnce(&mut TableMessages<'_>),
) -> NetlinkBatch {
    let mut batch = NetlinkBatch::transaction(SUBSYSTEM, Ack::Each);
    let mut messages = TableMessages { batch: &mut batch, family: nft::protocol_family(family), table };
    // Create the table first, so that deleting it cannot fail.
    new_table(&mut messages);
    messages.delete_table();
    fill(&mut messages);
    batch
}

fn new_table(messages: &mut TableMessages<'_>) {
    messages.message(NftMessageType::NewTable, flags::CREATE, |_| {});
}

/// Counts the table's rules, to detect an external flush of the table or the whole ruleset.
pub(super) fn count_rules(host: &HostNetns, family: IpFamily, table: &str) -> Result<usize> {
    nft::count_rules(&host.netfilter_socket()?, family, table)
        .map_err(Error::io("list the pod network's nftables rules"))
}

/// Removes the table if it exists.
pub(super) fn remove(host: &HostNetns, family: IpFamily, table: &str) -> Result<()> {
    let changes = delete_table_then(family, table, |_| {});
    match host.netfilter_socket()?.request(changes, |_| {}) {
        // A kernel without IPv6 support has no such table.
        Err(error) if family == IpFamily::V6 && error.kind() == std::io::ErrorKind::Unsupported => Ok(()),
        removed => removed.map_err(Error::io("remove the pod network's nftables rules")),
    }
}

/// Returns the rules for host ports, and those that masquerade what pods send out of the cluster.
pub(super) fn rules(desired: &DesiredNftTable) -> NftRules {
    let multicast = if desired.family == IpFamily::V4 { MULTICAST } else { MULTICAST_6 };
    let mut rules = host_port_rules(desired);
    for pods in &desired.pod_cidrs {
        for inside in desired.cluster_cidrs.iter().chain(&desired.pod_cidrs).chain([&multicast]) {
            rules.push((
                NetfilterHook::Postrouting,
                [nft::source_in(*pods), nft::destination_in(*inside), nft::accept()].concat(),
            ));
        }
        rules.push((NetfilterHook::Postrouting, [nft::source_in(*pods), nft::masquerade()].concat()));
    }
    rules
}

/// Returns the rules that make host ports reachable from other hosts, from the node (including 127.0.0.1) and
/// from the pod itself (hairpin).
fn host_port_rules(desired: &DesiredNftTable) -> NftRules {
    if desired.host_ports.is_empty() {
        return NftRules::new();
    }
    let mut rules = loopback_guard_rules(desired);
    for hook in [NetfilterHook::Prerouting, NetfilterHook::Output] {
        for (pod_ip, port) in &desired.host_ports {
            if is_open_in_family(port, *pod_ip) {
                rules.push((hook, dnat_rule(*pod_ip, port)));
            }
        }
    }

    // Masquerade loopback and hairpin traffic to host ports, because the pod's replies to 127.0.0.1 or to its
    // own IP would never leave the pod.
    let pods: BTreeSet<IpNet> = desired.host_ports.iter().map(|(address, _)| (*address).into()).collect();
    for pod in pods {
        for source in [LOOPBACK, pod] {
            if desired.family.matches(source.addr()) {
                let rule = [nft::source_in(source), nft::destination_in(pod), nft::masquerade()].concat();
                rules.push((NetfilterHook::Postrouting, rule));
            }
        }
    }
    rules
}

/// A host port with a `hostIP` is open only in that IP family, except that `::` means all addresses.
fn is_open_in_family(port: &PortMapping, pod_ip: IpAddr) -> bool {
    port.host_ip.is_none_or(|ip| ip.is_ipv4() == pod_ip.is_ipv4() || ip == Ipv6Addr::UNSPECIFIED)
}

fn loopback_guard_rules(desired: &DesiredNftTable) -> NftRules {
    let from_pod = || nft::input_interface_prefix(&desired.interface_prefix);
    match desired.family {
        IpFamily::V4 => vec![
            // Do not DNAT incoming packets addressed to loopback: only the host may use it, but a neighbour
            // could send such packets too.
            (NetfilterHook::Prerouting, [nft::destination_in(LOOPBACK), nft::accept()].concat()),
            // Drop a pod's packets to or from loopback addresses, because `route_localnet` would let it reach
            // the host's loopback listeners or impersonate the host.
            (
                NetfilterHook::Input,
                [from_pod(), nft::destination_in(LOOPBACK), nft::not_dnated(), nft::drop_packet()].concat(),
            ),
            (NetfilterHook::Input, [from_pod(), nft::source_in(LOOPBACK), nft::drop_packet()].concat()),
        ],
        // Do not DNAT connections to `::1`, which would hang. Once refused, a `localhost` client falls back
        // to 127.0.0.1.
        IpFamily::V6 => {
            vec![(NetfilterHook::Output, [nft::destination_in(LOOPBACK_6), nft::accept()].concat())]
        }
    }
}

fn dnat_rule(address: IpAddr, port: &PortMapping) -> NftExpressions {
    let host = match port.host_ip {
        Some(ip) if !ip.is_unspecified() => nft::destination_in(ip.into()),
        _ => nft::destination_is_local(),
    };
    let protocol = protocol_number(port.protocol);
    [host, nft::to_port(protocol, port.host_port), nft::dnat(address, port.container_port)].concat()
}

/// Returns the IP protocol number.
pub(super) fn protocol_number(protocol: Protocol) -> u8 {
    match protocol {
        Protocol::Tcp => 6,
        Protocol::Udp => 17,
        Protocol::Sctp => 132,
    }
}
