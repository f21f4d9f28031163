//! Network policies in the kernel: a table per IP family, `kube-netpolicy`, with what is not open.
//!
//! What a pod sends passes the chain `egress-check`, what it receives after that `ingress-check`, both where packets are forwarded; what it
//! sends to the node passes `node-check`, and what comes from the node nothing. Packets of connections that exist pass, and a pod's to itself (`itself`, a set). The maps
//! `senders` and `receivers` lead from a pod's address to a chain with a rule for everything that is allowed; what comes to its end is dropped. Pods
//! with the same policies share a chain. `peers-…` are the sets of pods that rules name.
//!
//! Chains and sets are named after what they say, so that a change costs what is new: a pod that comes or goes is an element in each set that it
//! is in.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::sync::Arc;

use super::diff::Cost;
use super::element::{Elements, encode_address, encode_hairpin, encode_way};
use super::expr::{Expr, Side, Verdict};
use super::layout::{belongs, native};
use super::object::{Hook, MapShape, Operation, POLICY_TABLE, Writer};
use crate::Family;
use crate::netlink::Batch;
use crate::policy::{Allowance, Peers, PolicyRules, PortRange};

const RECEIVERS: &str = "receivers";
const SENDERS: &str = "senders";
const ITSELF: &str = "itself";
const NODE_CHECK: &str = "node-check";
const ICMPV6: u8 = 58;
/// Established and related (`NF_CT_STATE_BIT`).
const EXISTING: u32 = 0b110;
/// Chains and sets that nothing leads to any more, from which on the table is made anew.
const STALE: usize = 256;

/// What the kernel holds of one family.
#[derive(Debug, Default)]
pub(super) struct PolicyTable {
    image: Option<Image>,
}

#[derive(Debug, Default)]
struct Image {
    chains: BTreeMap<String, (Side, Arc<[Allowance]>)>,
    sets: BTreeMap<String, BTreeSet<IpAddr>>,
    senders: BTreeMap<IpAddr, String>,
    receivers: BTreeMap<IpAddr, String>,
    egress_to_node: bool,
}

fn named(kind: &str, what: &impl Hash) -> String {
    let mut hasher = DefaultHasher::new();
    what.hash(&mut hasher);
    format!("{kind}-{:016x}", hasher.finish())
}

impl Image {
    fn of(rules: &PolicyRules, family: Family) -> Self {
        let mut image = Self { egress_to_node: rules.egress_to_node, ..Self::default() };
        for (pods, side, kind) in
            [(&rules.egress, Side::Destination, "egress"), (&rules.ingress, Side::Source, "ingress")]
        {
            for (address, allowances) in pods.iter().filter(|(address, _)| Family::of(**address) == family) {
                let chain = named(kind, allowances);
                let ways = if kind == "egress" { &mut image.senders } else { &mut image.receivers };
                ways.insert(*address, chain.clone());
                if image.chains.insert(chain, (side, allowances.clone())).is_none() {
                    image.take_groups(allowances, rules, family);
                }
            }
        }
        image
    }

    fn take_groups(&mut self, allowances: &[Allowance], rules: &PolicyRules, family: Family) {
        for allowance in allowances {
            if let Peers::Group(group) = &allowance.peers {
                let members = rules.groups.get(group).into_iter().flatten();
                let members = members.copied().filter(|address| Family::of(*address) == family);
                self.sets.entry(named("peers", group)).or_insert_with(|| members.collect());
            }
        }
    }

    fn is_empty(&self) -> bool {
        self.senders.is_empty() && self.receivers.is_empty()
    }

    fn pods(&self) -> BTreeSet<IpAddr> {
        self.senders.keys().chain(self.receivers.keys()).copied().collect()
    }
}

impl PolicyTable {
    /// Writes the way to these rules into the batch and takes it for done; after a failure the table has to be thrown away.
    pub(super) fn change(&mut self, rules: &PolicyRules, family: Family, batch: &mut Batch) -> Cost {
        let mut new = Image::of(rules, family);
        if new.is_empty() && self.image.as_ref().is_some_and(Image::is_empty) {
            return Cost::default();
        }
        let mut writer = Writer { batch, family, table: POLICY_TABLE };
        let stale = |old: &Image| {
            let chains = old.chains.keys().filter(|name| !new.chains.contains_key(*name)).count();
            chains + old.sets.keys().filter(|name| !new.sets.contains_key(*name)).count()
        };
        let fits =
            |old: &Image| !old.is_empty() && old.egress_to_node == new.egress_to_node && stale(old) < STALE;
        let old = self.image.take().filter(|old| !new.is_empty() && fits(old));
        let Some(old) = old else {
            // What an earlier process or state left goes in the same transaction.
            writer.new_table();
            writer.delete_table();
            let cost = if new.is_empty() { Cost::default() } else { begin(&new, &mut writer) };
            self.image = Some(new);
            return cost;
        };
        // What nothing leads to stays, empty, in case that it is wanted again.
        for name in old.sets.keys() {
            new.sets.entry(name.clone()).or_default();
        }
        let cost = change(&old, &new, &mut writer);
        for (name, chain) in old.chains {
            new.chains.entry(name).or_insert(chain);
        }
        self.image = Some(new);
        cost
    }

    /// Whether anything is known of what the kernel holds.
    pub(super) fn is_known(&self) -> bool {
        self.image.is_some()
    }

    /// Deletes the table, whether it exists or not.
    pub(super) fn destroy(family: Family, batch: &mut Batch) {
        let mut writer = Writer { batch, family, table: POLICY_TABLE };
        writer.new_table();
        writer.delete_table();
    }
}

/// Makes the table.
fn begin(new: &Image, writer: &mut Writer<'_>) -> Cost {
    writer.new_table();
    for (id, shape) in (1..).zip([
        MapShape::ways(SENDERS, writer.family),
        MapShape::ways(RECEIVERS, writer.family),
        MapShape::pairs(ITSELF, writer.family),
    ]) {
        writer.map(&shape, id);
    }
    let forwarded = [
        ("egress-check", Hook::EGRESS, Side::Source, SENDERS),
        ("ingress-check", Hook::INGRESS, Side::Destination, RECEIVERS),
    ];
    let local = new.egress_to_node.then_some((NODE_CHECK, Hook::INPUT, Side::Source, SENDERS));
    for (chain, hook, side, ways) in forwarded.into_iter().chain(local) {
        let family = writer.family;
        let width = if family == Family::V4 { 1 } else { 4 };
        writer.chain(chain, Some(hook));
        let existing = [
            Expr::State(0),
            Expr::Bits(0, native(EXISTING), native(0)),
            Expr::Unequal(0, native(0)),
            Expr::Verdict(Verdict::Accept),
        ];
        let itself = [
            Expr::Address(0, family, Side::Source),
            Expr::Address(width, family, Side::Destination),
            Expr::Contains(0, ITSELF),
            Expr::Verdict(Verdict::Accept),
        ];
        writer.rule(chain, &existing);
        writer.rule(chain, &itself);
        if (chain, family) == (NODE_CHECK, Family::V6) {
            // Without neighbour discovery a pod could not reach its gateway, and so nobody.
            writer.rule(
                chain,
                &[Expr::Protocol(0), Expr::Equal(0, vec![ICMPV6]), Expr::Verdict(Verdict::Accept)],
            );
        }
        writer.rule(chain, &[Expr::Address(0, family, side), Expr::Dispatch(0, ways)]);
    }
    change(&Image::default(), new, writer)
}

/// Removals come first, as a key that gets other data is removed and added; what elements lead to comes before them.
fn change(old: &Image, new: &Image, writer: &mut Writer<'_>) -> Cost {
    let (mut removed, mut added) = (Changes::default(), Changes::default());
    for (map, old, new) in
        [(SENDERS, &old.senders, &new.senders), (RECEIVERS, &old.receivers, &new.receivers)]
    {
        for (address, _) in old.iter().filter(|(address, chain)| new.get(*address) != Some(chain)) {
            removed.of(map).push(|out| encode_address(*address, out));
        }
        for (address, chain) in new.iter().filter(|(address, chain)| old.get(*address) != Some(chain)) {
            added.of(map).push(|out| encode_way(*address, chain, out));
        }
    }
    let (pods_before, pods_now) = (old.pods(), new.pods());
    pods_before
        .difference(&pods_now)
        .for_each(|pod| removed.of(ITSELF).push(|out| encode_hairpin(*pod, out)));
    pods_now.difference(&pods_before).for_each(|pod| added.of(ITSELF).push(|out| encode_hairpin(*pod, out)));
    let nobody = BTreeSet::new();
    for (name, members) in &new.sets {
        let before = old.sets.get(name).unwrap_or(&nobody);
        before.difference(members).for_each(|pod| removed.of(name).push(|out| encode_address(*pod, out)));
        members.difference(before).for_each(|pod| added.of(name).push(|out| encode_address(*pod, out)));
    }
    removed.write(Operation::DeleteElements, writer);
    let fresh = new.sets.keys().filter(|name| !old.sets.contains_key(*name));
    for (id, name) in (100..).zip(fresh) {
        writer.map(&MapShape::addresses(name, writer.family), id);
    }
    for (name, (side, allowances)) in new.chains.iter().filter(|(name, _)| !old.chains.contains_key(*name)) {
        writer.chain(name, None);
        for allowance in allowances.iter() {
            if let Some(rule) = rule(allowance, *side, writer.family) {
                writer.explained(name, &rule, &allowance.policy);
            }
        }
        writer.rule(name, &[Expr::Verdict(Verdict::Drop)]);
    }
    added.write(Operation::NewElements, writer);
    Cost { added: added.count(), removed: removed.count() }
}

/// None for a range of the other family.
fn rule(allowance: &Allowance, side: Side, family: Family) -> Option<Vec<Expr>> {
    let mut rule = match &allowance.peers {
        Peers::Anybody => vec![],
        Peers::Group(group) => {
            vec![Expr::Address(0, family, side), Expr::Among(0, named("peers", group))]
        }
        Peers::Range { range, .. } if Family::of(range.addr()) != family => return None,
        Peers::Range { range, except } => {
            let except = except.iter().flat_map(|part| belongs(family, side, part, false));
            // A range that holds everything needs no comparison.
            let inside = if range.prefix_len() == 0 { vec![] } else { belongs(family, side, range, true) };
            inside.into_iter().chain(except).collect()
        }
    };
    if let Some(PortRange { protocol, first, last }) = allowance.ports {
        rule.extend([Expr::Protocol(0), Expr::Equal(0, vec![protocol.number()])]);
        let bytes = |port: u16| port.to_be_bytes().to_vec();
        match (first, last) {
            (0, u16::MAX) => {}
            _ if first == last => rule.extend([Expr::Port(0), Expr::Equal(0, bytes(first))]),
            _ => rule.extend([Expr::Port(0), Expr::AtLeast(0, bytes(first)), Expr::AtMost(0, bytes(last))]),
        }
    }
    rule.push(Expr::Verdict(Verdict::Accept));
    Some(rule)
}

/// Elements to be added to, or removed from, each set.
#[derive(Default)]
struct Changes<'a>(BTreeMap<&'a str, Elements>);

impl<'a> Changes<'a> {
    fn of(&mut self, set: &'a str) -> &mut Elements {
        self.0.entry(set).or_default()
    }

    fn write(&self, operation: Operation, writer: &mut Writer<'_>) {
        self.0.iter().for_each(|(set, elements)| elements.write(operation, set, writer));
    }

    fn count(&self) -> usize {
        self.0.values().map(|elements| elements.count).sum()
    }
}
