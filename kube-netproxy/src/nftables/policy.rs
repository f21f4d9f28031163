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
use super::expr::{AddressField, Expr, SCRATCH, Verdict, address_width, verdict_by_address};
use super::ingress_proxy::{self, HostNetwork, PROXY_BACKENDS, REMOTE_BACKENDS};
use super::ip_block::match_ip_block;
use super::layout::{host_order_bytes, reject_rules};
use super::object::{MapSpec, NftMessageType, POLICY_TABLE, TableWriter, hooks};
use crate::Family;
use crate::ruleset::{AllowRule, Peers, PolicyRules, PortRange};

const RECEIVERS: &str = "receivers";
const SENDERS: &str = "senders";
const SELF_TRAFFIC_SET: &str = "itself";
const EGRESS_CHECK: &str = "egress-check";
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
/// The first ID of the peer sets that a transaction creates. It is above those of the table's fixed maps.
const FIRST_PEER_SET_ID: u32 = 100;

/// The cached contents of the policy table of one IP family.
#[derive(Debug, Default)]
pub(super) struct PolicyTable {
    snapshot: Option<PolicyTableContents>,
}

#[derive(Debug, Default)]
struct PolicyTableContents {
    chains: BTreeMap<String, PodChain>,
    sets: BTreeMap<String, BTreeSet<IpAddr>>,
    senders: BTreeMap<IpAddr, String>,
    receivers: BTreeMap<IpAddr, String>,
    proxy_backends: BTreeMap<IpAddr, String>,
}

/// The chain of all pods that have the same policies.
#[derive(Debug)]
struct PodChain {
    kind: ChainKind,
    rules: Arc<[AllowRule]>,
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
        let mut contents = Self::default();
        contents.add_pods(ChainKind::Egress, &rules.egress, rules, family);
        contents.add_pods(ChainKind::Ingress, &rules.ingress, rules, family);
        contents.add_pods(ChainKind::IngressProxy, &rules.ingress_proxy.allowed, rules, family);

        for (name, mut members) in ingress_proxy::sets(&rules.ingress_proxy, &host.subnets) {
            members.retain(|address| Family::of(*address) == family);
            contents.sets.insert(name.to_owned(), members);
        }
        contents
    }

    fn add_pods(
        &mut self,
        kind: ChainKind,
        pods: &BTreeMap<IpAddr, Arc<[AllowRule]>>,
        rules: &PolicyRules,
        family: Family,
    ) {
        for (address, allowances) in pods.iter().filter(|(address, _)| Family::of(**address) == family) {
            let (prefix, pod_map) = match kind {
                ChainKind::Egress => ("egress", &mut self.senders),
                ChainKind::Ingress => ("ingress", &mut self.receivers),
                ChainKind::IngressProxy => ("proxy", &mut self.proxy_backends),
            };
            let chain = hashed_name(prefix, allowances);
            pod_map.insert(*address, chain.clone());

            let previous = self.chains.insert(chain, PodChain { kind, rules: allowances.clone() });
            if previous.is_none() {
                self.add_peer_sets(allowances, rules, family);
            }
        }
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

    /// Whether an incremental update leads to `new`. Empty contents have no table in the kernel, so a change from or
    /// to them creates or deletes it.
    fn can_be_updated_to(&self, new: &Self) -> bool {
        !self.is_empty() && !new.is_empty() && !self.is_mostly_stale(new)
    }

    /// Whether so much of this table is unused in `new` that it should be rebuilt. Rules count too, since each
    /// change of a pod's policies leaves a chain with the rules of all of them behind.
    fn is_mostly_stale(&self, new: &Self) -> bool {
        let mut stale_objects = self.sets.keys().filter(|name| !new.sets.contains_key(*name)).count();
        let mut stale_rules = 0;
        for (name, chain) in &self.chains {
            if !new.chains.contains_key(name) {
                stale_objects += 1;
                stale_rules += chain.rules.len();
            }
        }

        let used_rules: usize = new.chains.values().map(|chain| chain.rules.len()).sum();
        stale_objects >= MAX_STALE_OBJECTS || stale_rules > used_rules + MAX_EXCESS_STALE_RULES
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
        let Some(old) = self.snapshot.take().filter(|old| old.can_be_updated_to(&new)) else {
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
        let cost = write_difference(&old, &new, &mut writer);

        // Unreferenced chains stay in the kernel until the next rebuild, and must not be created twice.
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
    let maps = [
        MapSpec::verdict_map(SENDERS, writer.family),
        MapSpec::verdict_map(RECEIVERS, writer.family),
        MapSpec::verdict_map(PROXY_BACKENDS, writer.family),
        MapSpec::pairs(SELF_TRAFFIC_SET, writer.family),
    ];
    for (id, map) in (1..).zip(maps) {
        writer.map(&map, id);
    }

    // The base chains come last, because they refer to sets.
    let cost = write_difference(&PolicyTableContents::default(), new, writer);
    create_base_chains(host, writer);
    cost
}

fn create_base_chains(host: &HostNetwork, writer: &mut TableWriter<'_>) {
    let family = writer.family;
    writer.chain(EGRESS_CHECK, Some(hooks::EGRESS));
    accept_established_and_own(EGRESS_CHECK, writer);
    writer.rule(EGRESS_CHECK, &verdict_by_address(family, AddressField::Source, SENDERS));

    writer.chain(INGRESS_CHECK, Some(hooks::INGRESS));
    for rule in ingress_proxy::remote_proxy_rules(family) {
        writer.rule(INGRESS_CHECK, &rule);
    }
    accept_established_and_own(INGRESS_CHECK, writer);
    writer.rule(INGRESS_CHECK, &verdict_by_address(family, AddressField::Destination, RECEIVERS));

    writer.chain(NODE_CHECK, Some(hooks::INPUT));
    accept_established_and_own(NODE_CHECK, writer);
    if family == Family::V6 {
        // Without neighbor discovery a pod could not reach its gateway, and so no other host either.
        writer.rule(
            NODE_CHECK,
            &[Expr::Protocol(SCRATCH), Expr::Equal(SCRATCH, vec![ICMPV6]), Expr::Verdict(Verdict::Accept)],
        );
    }
    writer.rule(NODE_CHECK, &verdict_by_address(family, AddressField::Source, SENDERS));

    writer.chain(PROXY_CHECK, Some(hooks::PROXY_OUTPUT));
    writer.rule(PROXY_CHECK, &ingress_proxy::local_proxy_rule(family));
    writer.chain(LOWER_TTL, Some(hooks::POSTROUTING_FILTER));
    for rule in ingress_proxy::lower_ttl_rules(family, host) {
        writer.rule(LOWER_TTL, &rule);
    }
}

/// Appends the rules that accept established connections, and a pod's traffic to itself.
fn accept_established_and_own(chain: &str, writer: &mut TableWriter<'_>) {
    let established = [
        Expr::CtState(SCRATCH),
        Expr::Bitwise(SCRATCH, host_order_bytes(ESTABLISHED_OR_RELATED), host_order_bytes(0)),
        Expr::NotEqual(SCRATCH, host_order_bytes(0)),
        Expr::Verdict(Verdict::Accept),
    ];
    writer.rule(chain, &established);

    // The set's key is the source and the destination address, in consecutive registers.
    let family = writer.family;
    let destination = SCRATCH + address_width(family);
    let itself = [
        Expr::Address(SCRATCH, family, AddressField::Source),
        Expr::Address(destination, family, AddressField::Destination),
        Expr::InSet(SCRATCH, SELF_TRAFFIC_SET),
        Expr::Verdict(Verdict::Accept),
    ];
    writer.rule(chain, &itself);
}

/// Writes the difference between the old and new contents of the policy table. Removals come first, because
/// changing a key's value is a removal followed by an addition. Chains and sets are created before the
/// elements that refer to them.
fn write_difference(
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
    for pod in pods_before.difference(&pods_now) {
        removed.for_set(SELF_TRAFFIC_SET).push(|out| encode_hairpin(*pod, out));
    }
    for pod in pods_now.difference(&pods_before) {
        added.for_set(SELF_TRAFFIC_SET).push(|out| encode_hairpin(*pod, out));
    }

    let no_members = BTreeSet::new();
    for (name, members) in &new.sets {
        let before = old.sets.get(name).unwrap_or(&no_members);
        for pod in before.difference(members) {
            removed.for_set(name).push(|out| encode_address(*pod, out));
        }
        for pod in members.difference(before) {
            added.for_set(name).push(|out| encode_address(*pod, out));
        }
    }

    removed.write(NftMessageType::DeleteElements, writer);
    let new_sets = new.sets.keys().filter(|name| !old.sets.contains_key(*name));
    for (id, name) in (FIRST_PEER_SET_ID..).zip(new_sets) {
        writer.map(&MapSpec::addresses(name, writer.family), id);
    }
    for (name, chain) in new.chains.iter().filter(|(name, _)| !old.chains.contains_key(*name)) {
        create_pod_chain(name, chain.kind, &chain.rules, writer);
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
            let set = hashed_name("peers", group);
            vec![vec![Expr::Address(SCRATCH, family, side), Expr::InNamedSet(SCRATCH, set)]]
        }
        Peers::Range { range, .. } if Family::of(range.addr()) != family => vec![],
        Peers::Range { range, except } => match_ip_block(side, range, except),
    };
    peers.into_iter().map(|rule| accept_ports(rule, allowance.ports)).collect()
}

fn accept_ports(mut rule: Vec<Expr>, ports: Option<PortRange>) -> Vec<Expr> {
    if let Some(PortRange { protocol, first, last }) = ports {
        rule.extend([Expr::Protocol(SCRATCH), Expr::Equal(SCRATCH, vec![protocol.number()])]);
        let first_bytes = first.to_be_bytes().to_vec();
        let last_bytes = last.to_be_bytes().to_vec();
        if first == last {
            rule.extend([Expr::Port(SCRATCH), Expr::Equal(SCRATCH, first_bytes)]);
        } else if (first, last) != (0, u16::MAX) {
            rule.extend([
                Expr::Port(SCRATCH),
                Expr::AtLeast(SCRATCH, first_bytes),
                Expr::AtMost(SCRATCH, last_bytes),
            ]);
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
        for (set, elements) in &self.0 {
            elements.write(operation, set, writer);
        }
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
            (
                name.to_string(),
                PodChain { kind: ChainKind::Ingress, rules: vec![rule.clone(); *rules].into() },
            )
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
