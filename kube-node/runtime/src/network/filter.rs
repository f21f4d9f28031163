//! The nftables table: masquerading and host ports.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use kube_node_seam::{Error, Result};
use kube_node_seam::{PortMapping, Protocol};
use netlink_packet_core::{NLM_F_APPEND, NLM_F_CREATE};

use super::family::Family;
use super::link::Host;
use super::nft::{self, Expressions, Hook, Message, Set};

/// Everything the table of one IP family says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Content {
    pub(super) family: Family,
    /// The node's own ranges: what comes from them and leaves the cluster is masqueraded.
    pub(super) pods: Vec<IpNet>,
    /// Destinations that are not outside.
    pub(super) cluster: Vec<IpNet>,
    /// Host ports and the pods they lead to.
    pub(super) ports: Vec<(IpAddr, PortMapping)>,
    /// The beginning of the names of the pods' interfaces.
    pub(super) interfaces: String,
}

const LOOPBACK: IpNet = IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(127, 0, 0, 0)), 8);
const MULTICAST: IpNet = IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(224, 0, 0, 0)), 4);
const LOOPBACK_6: IpNet = IpNet::new_assert(IpAddr::V6(Ipv6Addr::LOCALHOST), 128);
const MULTICAST_6: IpNet = IpNet::new_assert(IpAddr::V6(Ipv6Addr::new(0xff00, 0, 0, 0, 0, 0, 0, 0)), 8);

/// Rules, each for the chain of its hook.
pub(super) type Rules = Vec<(Hook, Expressions)>;

/// Makes the table say exactly this.
pub(super) fn apply(host: &Host, table: &str, content: &Content) -> Result<()> {
    let filtering = (content.family == Family::V4 && !content.ports.is_empty()).then_some(Hook::Input);
    let hooks: Vec<_> =
        [Hook::Postrouting, Hook::Prerouting, Hook::Output].into_iter().chain(filtering).collect();
    replace(host, content.family, table, &hooks, &[], &rules(content))
}

/// Makes the table have exactly these chains, sets and rules, in one transaction. The table is replaced as a whole: it is small, and asking the
/// kernel what there is would list every other table too.
pub(super) fn replace(
    host: &Host,
    family: Family,
    table: &str,
    hooks: &[Hook],
    sets: &[Set],
    rules: &[(Hook, Expressions)],
) -> Result<()> {
    // Made first so that there is one to delete.
    let start = [
        (NLM_F_CREATE, Message::new_table(table)),
        (0, Message::delete_table(table)),
        (NLM_F_CREATE, Message::new_table(table)),
    ];
    let chains = hooks.iter().map(|hook| (NLM_F_CREATE, Message::new_chain(table, *hook)));
    let sets = (1..).zip(sets).flat_map(|(id, set)| set.messages(family, table, id));
    let sets = sets.map(|message| (NLM_F_CREATE, message));
    let rules =
        rules.iter().map(|(hook, rule)| (NLM_F_CREATE | NLM_F_APPEND, Message::new_rule(table, *hook, rule)));
    let changes = transaction(family, start.into_iter().chain(chains).chain(sets).chain(rules));
    host.filter()?.execute(changes).map_err(Error::io("set the pod network's nftables rules"))
}

fn transaction(family: Family, changes: impl IntoIterator<Item = (u16, Message)>) -> Vec<(u16, Message)> {
    let changes = changes.into_iter().map(|(flags, change)| (flags, change.of(family)));
    [(0, Message::begin())].into_iter().chain(changes).chain([(0, Message::end())]).collect()
}

/// How many rules the table has: whoever flushes it, or the whole ruleset, leaves fewer.
pub(super) fn count_rules(host: &Host, family: Family, table: &str) -> Result<usize> {
    nft::count_rules(&host.filter()?, family, table)
        .map_err(Error::io("list the pod network's nftables rules"))
}

/// Removes the table, if there is one.
pub(super) fn remove(host: &Host, family: Family, table: &str) -> Result<()> {
    let changes =
        transaction(family, [(NLM_F_CREATE, Message::new_table(table)), (0, Message::delete_table(table))]);
    match host.filter()?.execute(changes) {
        // A kernel without IPv6 has no such table.
        Err(error) if family == Family::V6 && error.kind() == std::io::ErrorKind::Unsupported => Ok(()),
        removed => removed.map_err(Error::io("remove the pod network's nftables rules")),
    }
}

pub(super) fn rules(content: &Content) -> Rules {
    let multicast = if content.family == Family::V4 { MULTICAST } else { MULTICAST_6 };
    let mut rules = host_ports(content);
    for pods in &content.pods {
        for inside in content.cluster.iter().chain(&content.pods).chain([&multicast]) {
            rules.push((Hook::Postrouting, [nft::from(*pods), nft::to(*inside), nft::accept()].concat()));
        }
        rules.push((Hook::Postrouting, [nft::from(*pods), nft::masquerade()].concat()));
    }
    rules
}

/// Host ports answer to others, to the host at 127.0.0.1 too, and to their own pod.
fn host_ports(content: &Content) -> Rules {
    if content.ports.is_empty() {
        return Rules::new();
    }
    let mut rules = guard_loopback(content);
    // A port that is bound to one address is open in that family alone; `::` means every address.
    let is_open = |(address, port): &&(IpAddr, PortMapping)| {
        port.host_ip.is_none_or(|ip| ip.is_ipv4() == address.is_ipv4() || ip == Ipv6Addr::UNSPECIFIED)
    };
    for hook in [Hook::Prerouting, Hook::Output] {
        rules.extend(
            content.ports.iter().filter(is_open).map(|(address, port)| (hook, redirect(*address, port))),
        );
    }
    let pods: BTreeSet<IpNet> = content.ports.iter().map(|(address, _)| (*address).into()).collect();
    // A pod would keep its answer to either of these sources to itself.
    let ways = pods.into_iter().flat_map(|pod| [(LOOPBACK, pod), (pod, pod)]);
    let masqueraded = |(from, to)| [nft::from(from), nft::to(to), nft::masquerade()].concat();
    rules.extend(
        ways.filter(|(from, _)| content.family.has(from.addr()))
            .map(|way| (Hook::Postrouting, masqueraded(way))),
    );
    rules
}

fn guard_loopback(content: &Content) -> Rules {
    let from_pod = || nft::through(&content.interfaces);
    match content.family {
        Family::V4 => vec![
            // Only the host itself means its loopback; a neighbour can send such a packet too.
            (Hook::Prerouting, [nft::to(LOOPBACK), nft::accept()].concat()),
            // `route_localnet` would let a pod reach what listens on the host's loopback, or pass for the host.
            (Hook::Input, [from_pod(), nft::to(LOOPBACK), nft::not_redirected(), nft::discard()].concat()),
            (Hook::Input, [from_pod(), nft::from(LOOPBACK), nft::discard()].concat()),
        ],
        // A redirected connection from `::1` would hang. Refused, a client of `localhost` goes on to 127.0.0.1.
        Family::V6 => vec![(Hook::Output, [nft::to(LOOPBACK_6), nft::accept()].concat())],
    }
}

fn redirect(address: IpAddr, port: &PortMapping) -> Expressions {
    const TCP: u8 = 6;
    const UDP: u8 = 17;
    let host = match port.host_ip {
        Some(ip) if !ip.is_unspecified() => nft::to(ip.into()),
        _ => nft::to_this_host(),
    };
    let protocol = if port.protocol == Protocol::Udp { UDP } else { TCP };
    [host, nft::to_port(protocol, port.host_port), nft::redirect(address, port.container_port)].concat()
}
