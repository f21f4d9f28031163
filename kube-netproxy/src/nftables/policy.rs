//! NetworkPolicy enforcement in nftables: one `kube-netpolicy` table per IP family, with rules for the
//! isolated pods.
//!
//! Forwarded packets pass the chain `egress-check` for the sending pod, then `ingress-check` for the
//! receiving pod. Packets from a pod to its node pass `node-check`; packets from the node are not checked,
//! except for those of the ingress proxy, which `ingress_proxy` recognizes.
//! Established connections and a pod's traffic to itself (the set `itself`) are accepted. The maps `senders`
//! and `receivers` send a pod IP to a chain that has one rule per allowed peer and port range, and ends in a
//! drop. Pods with the same policies share a chain. The `peers-…` sets hold the pods that rules select.
//!
//! Chains and sets are named after a hash of their definition, so updates are incremental: adding or removing
//! a pod changes one element in each set that contains it.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::sync::Arc;

use kube_netproxy_netlink::message::NetlinkBatch;

use super::diff::ElementChangeCount;
use super::element::{EncodedElements, encode_address, encode_address_verdict, encode_hairpin};
use super::expr::{AddressField, Expr, Verdict};
use super::ingress_proxy::{self, HostNetwork, PROXY_BACKENDS, REMOTE_BACKENDS};
use super::ip_block::match_ip_block;
use super::layout::{host_order_bytes, reject_rules};
use super::object::{MapSpec, NftMessageType, POLICY_TABLE, TableWriter, hooks};
use crate::Family;
use crate::ruleset::{AllowRule, Peers, PolicyRules, PortRange};

const RECEIVERS: &str = "receivers";
const SENDERS: &str = "senders";
const SELF_TRAFFIC_SET: &str = "itself";
const INGRESS_CHECK: &str = "ingress-check";
const PROXY_CHECK: &str = "proxy-check";
const LOWER_TTL: &str = "lower-ttl";
const NODE_CHECK: &str = "node-check";
const ICMPV6: u8 = 58;
/// Conntrack state mask for established and related connections (`NF_CT_STATE_BIT`).
const ESTABLISHED_OR_RELATED: u32 = 0b110;
/// Number of unreferenced chains and sets at which the table is rebuilt.
const MAX_STALE_OBJECTS: usize = 256;
/// Number of rules by which the unreferenced chains may exceed the others before the table is rebuilt.
const MAX_EXCESS_STALE_RULES: usize = 1024;

/// The cached contents of the policy table of one IP family.
#[derive(Debug, Default)]
pub(super) struct PolicyTable {
    snapshot: Option<PolicyTableContents>,
}

#[derive(Debug, Default)]
struct PolicyTableContents {
    chains: BTreeMap<String, (ChainKind, Arc<[AllowRule]>)>,
    sets: BTreeMap<String, BTreeSet<IpAddr>>,
    senders: BTreeMap<IpAddr, String>,
    receivers: BTreeMap<IpAddr, String>,
    proxy_backends: BTreeMap<IpAddr, String>,
}

/// The traffic that a pod's chain checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ChainKind {
    Egress,
    Ingress,
    IngressProxy,
}

fn hashed_name(kind: &str, definition: &impl Hash) -> String {
    let mut hasher = DefaultHasher::new();
    definition.hash(&mut hasher);
    format!("{kind}-{:016x}", hasher.finish())
}

impl PolicyTableContents {
    fn from_rules(rules: &PolicyRules, host: &HostNetwork, family: Family) -> Self {
        let mut image = Self::default();
        for (pods, kind) in [
            (&rules.egress, ChainKind::Egress),
            (&rules.ingress, ChainKind::Ingress),
            (&rules.ingress_proxy.allowed, ChainKind::IngressProxy),
        ] {
            for (address, allowances) in pods.iter().filter(|(address, _)| Family::of(**address) == family) {
                let (prefix, pod_map) = match kind {
                    ChainKind::Egress => ("egress", &mut image.senders),
                    ChainKind::Ingress => ("ingress", &mut image.receivers),
                    ChainKind::IngressProxy => ("proxy", &mut image.proxy_backends),
                };
                let chain = hashed_name(prefix, allowances);
                pod_map.insert(*address, chain.clone());
                if image.chains.insert(chain, (kind, allowances.clone())).is_none() {
                    image.add_peer_sets(allowances, rules, family);
                }
            }
        }

        for (name, mut members) in ingress_proxy::sets(&rules.ingress_proxy, &host.subnets) {
            members.retain(|address| Family::of(*address) == family);
            image.sets.insert(name.to_owned(), members);
        }
        image
    }

    fn add_peer_sets(&mut self, allowances: &[AllowRule], rules: &PolicyRules, family: Family) {
        for allowance in allowances {
            if let Peers::Group(group) = &allowance.peers {
                let members = rules.groups.get(group).into_iter().flatten();
                let members = members.copied().filter(|address| Family::of(*address) == family);
                self.sets.entry(hashed_name("peers", group)).or_insert_with(|| members.collect());
            }
        }
    }

    fn is_empty(&self) -> bool {
        let has_remote_backends = self.sets.get(REMOTE_BACKENDS).is_some_and(|pods| !pods.is_empty());
        self.senders.is_empty() && self.receivers.is_empty() && !has_remote_backends
    }

    /// Whether so much of this table is unused in `new` that it should be rebuilt. Rules count too, since each
    /// change of a pod's policies leaves a chain with the rules of all of them behind.
    fn is_mostly_stale(&self, new: &Self) -> bool {
        let chains = || self.chains.iter().filter(|(name, _)| !new.chains.contains_key(*name));
        let sets = self.sets.keys().filter(|name| !new.sets.contains_key(*name));
        let stale_rules: usize = chains().map(|(_, (_, rules))| rules.len()).sum();
        let rules: usize = new.chains.values().map(|(_, rules)| rules.len()).sum();
        chains().count() + sets.count() >= MAX_STALE_OBJECTS || stale_rules > rules + MAX_EXCESS_STALE_RULES
    }

    fn pods(&self) -> BTreeSet<IpAddr> {
        self.senders.keys().chain(self.receivers.keys()).copied().collect()
    }
}

impl PolicyTable {
    /// Writes the changes needed to reach `rules` into `batch`, and updates the cached state as if they had
    /// succeeded. If the batch fails, this value must be discarded.
    pub(super) fn write_changes(
        &mut self,
        rules: &PolicyRules,
        host: &HostNetwork,
        family: Family,
        batch: &mut NetlinkBatch,
    ) -> ElementChangeCount {
        let mut new = PolicyTableContents::from_rules(rules, host, family);
        if new.is_empty() && self.snapshot.as_ref().is_some_and(PolicyTableContents::is_empty) {
            return ElementChangeCount::default();
        }
        let mut writer = TableWriter { batch, family, table: POLICY_TABLE };
        let is_reusable = |old: &PolicyTableContents| !old.is_empty() && !old.is_mostly_stale(&new);
        let old = self.snapshot.take().filter(|old| !new.is_empty() && is_reusable(old));
        let Some(old) = old else {
            // Delete any previous table, including one left by an earlier process, in the same transaction.
            writer.new_table();
            writer.delete_table();
            let cost = if new.is_empty() {
                ElementChangeCount::default()
            } else {
                create_table(&new, host, &mut writer)
            };
            self.snapshot = Some(new);
            return cost;
        };
        // Keep unreferenced sets, emptied, in case they are needed again.
        for name in old.sets.keys() {
            new.sets.entry(name.clone()).or_default();
        }
        let cost = change(&old, &new, &mut writer);
        for (name, chain) in old.chains {
            new.chains.entry(name).or_insert(chain);
        }
        self.snapshot = Some(new);
        cost
    }

    /// Whether the table's contents in the kernel are known.
    pub(super) fn is_known(&self) -> bool {
        self.snapshot.is_some()
    }

    /// Deletes the table, whether it exists or not.
    pub(super) fn destroy(family: Family, batch: &mut NetlinkBatch) {
        let mut writer = TableWriter { batch, family, table: POLICY_TABLE };
        writer.new_table();
        writer.delete_table();
    }
}

/// Creates the table with its maps, base chains and contents.
fn create_table(
    new: &PolicyTableContents,
    host: &HostNetwork,
    writer: &mut TableWriter<'_>,
) -> ElementChangeCount {
    writer.new_table();
    for (id, shape) in (1..).zip([
        MapSpec::verdict_map(SENDERS, writer.family),
        MapSpec::verdict_map(RECEIVERS, writer.family),
        MapSpec::verdict_map(PROXY_BACKENDS, writer.family),
        MapSpec::pairs(SELF_TRAFFIC_SET, writer.family),
    ]) {
        writer.map(&shape, id);
    }
    // The base chains come last, because they refer to sets.
    let cost = change(&PolicyTableContents::default(), new, writer);
    create_base_chains(host, writer);
    cost
}

fn create_base_chains(host: &HostNetwork, writer: &mut TableWriter<'_>) {
    let family = writer.family;
    let checks = [
        ("egress-check", hooks::EGRESS, AddressField::Source, SENDERS),
        (INGRESS_CHECK, hooks::INGRESS, AddressField::Destination, RECEIVERS),
        (NODE_CHECK, hooks::INPUT, AddressField::Source, SENDERS),
    ];
    for (chain, hook, side, pod_map) in checks {
        let width = if family == Family::V4 { 1 } else { 4 };
        writer.chain(chain, Some(hook));
        if chain == INGRESS_CHECK {
            for rule in ingress_proxy::remote_proxy_rules(family) {
                writer.rule(chain, &rule);
            }
        }
        let established = [
            Expr::CtState(0),
            Expr::Bitwise(0, host_order_bytes(ESTABLISHED_OR_RELATED), host_order_bytes(0)),
            Expr::NotEqual(0, host_order_bytes(0)),
            Expr::Verdict(Verdict::Accept),
        ];
        let itself = [
            Expr::Address(0, family, AddressField::Source),
            Expr::Address(width, family, AddressField::Destination),
            Expr::InSet(0, SELF_TRAFFIC_SET),
            Expr::Verdict(Verdict::Accept),
        ];
        writer.rule(chain, &established);
        writer.rule(chain, &itself);
        if (chain, family) == (NODE_CHECK, Family::V6) {
            // Allow ICMPv6: without neighbor discovery a pod could not reach its gateway, and so no other
            // host either.
            writer.rule(
                chain,
                &[Expr::Protocol(0), Expr::Equal(0, vec![ICMPV6]), Expr::Verdict(Verdict::Accept)],
            );
        }
        writer.rule(chain, &[Expr::Address(0, family, side), Expr::VerdictMap(0, pod_map)]);
    }

    writer.chain(PROXY_CHECK, Some(hooks::PROXY_OUTPUT));
    writer.rule(PROXY_CHECK, &ingress_proxy::local_proxy_rule(family));
    writer.chain(LOWER_TTL, Some(hooks::POSTROUTING_FILTER));
    for rule in ingress_proxy::lower_ttl_rules(family, host) {
        writer.rule(LOWER_TTL, &rule);
    }
}

/// Writes the difference between the old and new contents of the policy table. Removals come first, because
/// changing a key's value is a removal followed by an addition. Chains and sets are created before the
/// elements that refer to them.
fn change(
    old: &PolicyTableContents,
    new: &PolicyTableContents,
    writer: &mut TableWriter<'_>,
) -> ElementChangeCount {
    let mut removed = ElementsBySet::default();
    let mut added = ElementsBySet::default();
    for (map, old, new) in [
        (SENDERS, &old.senders, &new.senders),
        (RECEIVERS, &old.receivers, &new.receivers),
        (PROXY_BACKENDS, &old.proxy_backends, &new.proxy_backends),
    ] {
        for (address, _) in old.iter().filter(|(address, chain)| new.get(*address) != Some(chain)) {
            removed.for_set(map).push(|out| encode_address(*address, out));
        }
        for (address, chain) in new.iter().filter(|(address, chain)| old.get(*address) != Some(chain)) {
            added.for_set(map).push(|out| encode_address_verdict(*address, chain, out));
        }
    }
    let pods_before = old.pods();
    let pods_now = new.pods();
    pods_before
        .difference(&pods_now)
        .for_each(|pod| removed.for_set(SELF_TRAFFIC_SET).push(|out| encode_hairpin(*pod, out)));
    pods_now
        .difference(&pods_before)
        .for_each(|pod| added.for_set(SELF_TRAFFIC_SET).push(|out| encode_hairpin(*pod, out)));
    let no_members = BTreeSet::new();
    for (name, members) in &new.sets {
        let before = old.sets.get(name).unwrap_or(&no_members);
        before
            .difference(members)
            .for_each(|pod| removed.for_set(name).push(|out| encode_address(*pod, out)));
        members.difference(before).for_each(|pod| added.for_set(name).push(|out| encode_address(*pod, out)));
    }
    removed.write(NftMessageType::DeleteElements, writer);
    let fresh = new.sets.keys().filter(|name| !old.sets.contains_key(*name));
    for (id, name) in (100..).zip(fresh) {
        writer.map(&MapSpec::addresses(name, writer.family), id);
    }
    for (name, (kind, allowances)) in new.chains.iter().filter(|(name, _)| !old.chains.contains_key(*name)) {
        create_pod_chain(name, *kind, allowances, writer);
    }
    added.write(NftMessageType::NewElements, writer);
    ElementChangeCount { added: added.count(), removed: removed.count() }
}

fn create_pod_chain(name: &str, kind: ChainKind, allowances: &[AllowRule], writer: &mut TableWriter<'_>) {
    writer.chain(name, None);
    let peer = if kind == ChainKind::Egress { AddressField::Destination } else { AddressField::Source };
    for allowance in allowances {
        for rule in allow_rules(allowance, peer, writer.family) {
            writer.rule_with_comment(name, &rule, &allowance.policy);
        }
    }

    if kind == ChainKind::IngressProxy {
        for rule in reject_rules(writer.family) {
            writer.rule(name, &rule);
        }
    } else {
        writer.rule(name, &[Expr::Verdict(Verdict::Drop)]);
    }
}

/// Builds the nftables rules for an allow rule. An `ipBlock` of the other IP family has none.
fn allow_rules(allowance: &AllowRule, side: AddressField, family: Family) -> Vec<Vec<Expr>> {
    let peers = match &allowance.peers {
        Peers::Anybody => vec![vec![]],
        Peers::Group(group) => {
            vec![vec![Expr::Address(0, family, side), Expr::InNamedSet(0, hashed_name("peers", group))]]
        }
        Peers::Range { range, .. } if Family::of(range.addr()) != family => vec![],
        Peers::Range { range, except } => match_ip_block(side, range, except),
    };
    peers.into_iter().map(|rule| accept_ports(rule, allowance.ports)).collect()
}

fn accept_ports(mut rule: Vec<Expr>, ports: Option<PortRange>) -> Vec<Expr> {
    if let Some(PortRange { protocol, first, last }) = ports {
        rule.extend([Expr::Protocol(0), Expr::Equal(0, vec![protocol.number()])]);
        let bytes = |port: u16| port.to_be_bytes().to_vec();
        match (first, last) {
            (0, u16::MAX) => {}
            _ if first == last => rule.extend([Expr::Port(0), Expr::Equal(0, bytes(first))]),
            _ => rule.extend([Expr::Port(0), Expr::AtLeast(0, bytes(first)), Expr::AtMost(0, bytes(last))]),
        }
    }
    rule.push(Expr::Verdict(Verdict::Accept));
    rule
}

/// Elements to add or remove, keyed by set name.
#[derive(Default)]
struct ElementsBySet<'a>(BTreeMap<&'a str, EncodedElements>);

impl<'a> ElementsBySet<'a> {
    fn for_set(&mut self, set: &'a str) -> &mut EncodedElements {
        self.0.entry(set).or_default()
    }

    fn write(&self, operation: NftMessageType, writer: &mut TableWriter<'_>) {
        self.0.iter().for_each(|(set, elements)| elements.write(operation, set, writer));
    }

    fn count(&self) -> usize {
        self.0.values().map(|elements| elements.count).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(chains: &[(&str, usize)]) -> PolicyTableContents {
        let rule = AllowRule { policy: "p".into(), peers: Peers::Anybody, ports: None };
        let chain = |(name, rules): &(&str, usize)| {
            (name.to_string(), (ChainKind::Ingress, vec![rule.clone(); *rules].into()))
        };
        PolicyTableContents { chains: chains.iter().map(chain).collect(), ..Default::default() }
    }

    #[test]
    fn policy_table_is_rebuilt_when_most_rules_are_stale() {
        let new = table(&[("c", 2002)]);
        assert!(!table(&[("b", 2001)]).is_mostly_stale(&new));
        assert!(table(&[("a", 2000), ("b", 2001)]).is_mostly_stale(&new));
    }
}
