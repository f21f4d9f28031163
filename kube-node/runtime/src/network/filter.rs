//! The nftables table: masquerading and host ports.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use kube_node_seam::{Error, Result};
use kube_node_seam::{PortMapping, Protocol};
use netlink_packet_core::{NLM_F_APPEND, NLM_F_CREATE};

use super::link::Host;
use super::nft::{self, Expressions, Hook, Message, Set};

/// Everything the table says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Content {
    /// The node's own ranges: what comes from them and leaves the cluster is masqueraded.
    pub(super) pods: Vec<Ipv4Net>,
    /// Destinations that are not outside.
    pub(super) cluster: Vec<Ipv4Net>,
    /// Host ports and the pods they lead to.
    pub(super) ports: Vec<(Ipv4Addr, PortMapping)>,
    /// The beginning of the names of the pods' interfaces.
    pub(super) interfaces: String,
}

const LOOPBACK: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(127, 0, 0, 0), 8);

/// Rules, each for the chain of its hook.
pub(super) type Rules = Vec<(Hook, Expressions)>;

/// Makes the table say exactly this.
pub(super) fn apply(host: &Host, table: &str, content: &Content) -> Result<()> {
    let filtering = (!content.ports.is_empty()).then_some(Hook::Input);
    let hooks: Vec<_> =
        [Hook::Postrouting, Hook::Prerouting, Hook::Output].into_iter().chain(filtering).collect();
    replace(host, table, &hooks, &[], &rules(content))
}

/// Makes the table have exactly these chains, sets and rules, in one transaction. The table is replaced as a whole: it is small, and asking the
/// kernel what there is would list every other table too.
pub(super) fn replace(
    host: &Host,
    table: &str,
    hooks: &[Hook],
    sets: &[Set],
    rules: &[(Hook, Expressions)],
) -> Result<()> {
    // Made first so that there is one to delete.
    let start = [
        (0, Message::begin()),
        (NLM_F_CREATE, Message::new_table(table)),
        (0, Message::delete_table(table)),
        (NLM_F_CREATE, Message::new_table(table)),
    ];
    let chains = hooks.iter().map(|hook| (NLM_F_CREATE, Message::new_chain(table, *hook)));
    let sets = (1..).zip(sets).flat_map(|(id, set)| set.messages(table, id));
    let sets = sets.map(|message| (NLM_F_CREATE, message));
    let rules =
        rules.iter().map(|(hook, rule)| (NLM_F_CREATE | NLM_F_APPEND, Message::new_rule(table, *hook, rule)));
    let transaction = start.into_iter().chain(chains).chain(sets).chain(rules).chain([(0, Message::end())]);
    host.filter()?.execute(transaction.collect()).map_err(Error::io("set the pod network's nftables rules"))
}

/// How many rules the table has: whoever flushes it, or the whole ruleset, leaves fewer.
pub(super) fn count_rules(host: &Host, table: &str) -> Result<usize> {
    nft::count_rules(&host.filter()?, table).map_err(Error::io("list the pod network's nftables rules"))
}

/// Removes the table, if there is one.
pub(super) fn remove(host: &Host, table: &str) -> Result<()> {
    let transaction = vec![
        (0, Message::begin()),
        (NLM_F_CREATE, Message::new_table(table)),
        (0, Message::delete_table(table)),
        (0, Message::end()),
    ];
    host.filter()?.execute(transaction).map_err(Error::io("remove the pod network's nftables rules"))
}

pub(super) fn rules(content: &Content) -> Rules {
    const MULTICAST: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(224, 0, 0, 0), 4);
    let mut rules = host_ports(content);
    for pods in &content.pods {
        for inside in content.cluster.iter().chain(&content.pods).chain([&MULTICAST]) {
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
    let from_pod = || nft::through(&content.interfaces);
    let mut rules = vec![
        // Only the host itself means its loopback; a neighbour can send such a packet too.
        (Hook::Prerouting, [nft::to(LOOPBACK), nft::accept()].concat()),
        // `route_localnet` would let a pod reach what listens on the host's loopback, or pass for the host.
        (Hook::Input, [from_pod(), nft::to(LOOPBACK), nft::not_redirected(), nft::discard()].concat()),
        (Hook::Input, [from_pod(), nft::from(LOOPBACK), nft::discard()].concat()),
    ];
    for hook in [Hook::Prerouting, Hook::Output] {
        rules.extend(content.ports.iter().map(|(address, port)| (hook, redirect(*address, port))));
    }
    let pods: BTreeSet<Ipv4Net> = content.ports.iter().map(|(address, _)| (*address).into()).collect();
    // A pod would keep its answer to either of these sources to itself.
    let ways = pods.into_iter().flat_map(|pod| [(LOOPBACK, pod), (pod, pod)]);
    let masqueraded = |(from, to)| [nft::from(from), nft::to(to), nft::masquerade()].concat();
    rules.extend(ways.map(|way| (Hook::Postrouting, masqueraded(way))));
    rules
}

fn redirect(address: Ipv4Addr, port: &PortMapping) -> Expressions {
    const TCP: u8 = 6;
    const UDP: u8 = 17;
    let host = match port.host_ip {
        Some(std::net::IpAddr::V4(ip)) if !ip.is_unspecified() => nft::to(ip.into()),
        _ => nft::to_this_host(),
    };
    let protocol = if port.protocol == Protocol::Udp { UDP } else { TCP };
    [host, nft::to_port(protocol, port.host_port), nft::redirect(address, port.container_port)].concat()
}
