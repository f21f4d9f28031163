//! What the kernel's tables hold, as the `nft` program lists them, said in a way that does not depend on how they came about.

use std::collections::{BTreeMap, BTreeSet};

use crate::network::NetNs;

/// From here on slots are those of endpoints for outside traffic.
const LOCAL_SLOTS: u32 = 1 << 16;

/// Whether there is a program to list them with.
pub(crate) fn can_list() -> bool {
    test_support::require_programs(&["nft"])
}

/// A table: the elements of each map and set, and the text of each chain.
#[derive(Debug, Default)]
struct Listed {
    elements: BTreeMap<String, BTreeMap<String, String>>,
    chains: BTreeMap<String, String>,
}

impl Listed {
    fn new(text: &str) -> Self {
        let (mut listed, mut block) = (Self::default(), None::<(&str, &str, String)>);
        for line in text.lines() {
            let words: Vec<_> = line.split_whitespace().collect();
            match (&mut block, words.as_slice()) {
                (None, [kind @ ("map" | "set" | "chain"), name, "{"]) => {
                    block = Some((kind, name, String::new()))
                }
                (Some((kind, name, body)), ["}"]) => {
                    listed.take(kind, name, body);
                    block = None;
                }
                (Some((_, _, body)), _) => *body += &(line.trim().to_owned() + "\n"),
                (None, _) => {}
            }
        }
        listed
    }

    fn take(&mut self, kind: &str, name: &str, body: &str) {
        if kind == "chain" {
            self.chains.insert(name.into(), body.into());
            return;
        }
        let elements = body.split_once("elements = {").map_or("", |(_, rest)| rest);
        let elements = elements.trim().trim_end_matches('}').split(',').map(str::trim);
        let pairs = elements.filter(|element| !element.is_empty());
        let pairs = pairs.map(|element| element.split_once(" : ").unwrap_or((element, "")));
        let pairs = pairs.map(|(key, value)| (key.trim().to_owned(), value.trim().to_owned())).collect();
        self.elements.insert(name.into(), pairs);
    }

    fn of(&self, map: &str) -> impl Iterator<Item = (&str, &str)> {
        let elements = self.elements.get(map).into_iter().flatten();
        elements.map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// Where each address leads: the numbers of chains are replaced by their names.
    fn ways(&self, map: &str, chains: &str) -> Vec<(String, String)> {
        let chain = |number: &str| self.elements[chains].get(number).expect("a number of a chain");
        self.of(map).map(|(key, number)| (format!("{map} {key}"), chain(number).clone())).collect()
    }

    /// The endpoints of each address, without their order, with the slots that they are in.
    fn endpoints(&self) -> BTreeMap<(String, bool), (BTreeSet<u32>, BTreeSet<String>)> {
        let mut endpoints = BTreeMap::<_, (BTreeSet<_>, BTreeSet<_>)>::new();
        let sticky: BTreeSet<_> = self.of("members").map(|(key, _)| service_and_slot(key).0).collect();
        let plain = self.of("endpoints").filter(|(key, _)| !sticky.contains(service_and_slot(key).0));
        let numbered = self.of("members").map(|(key, number)| {
            let (service, number) = (service_and_slot(key).0, slot_of(number).swap_bytes());
            (key, self.elements["endpoints"][&format!("{service} . 0x{number:08x}")].as_str())
        });
        for (key, endpoint) in plain.chain(numbered) {
            let (service, slot) = service_and_slot(key);
            let entry = endpoints.entry((service.to_owned(), slot >= LOCAL_SLOTS)).or_default();
            assert!(entry.0.insert(slot) && entry.1.insert(endpoint.to_owned()), "{key} twice");
        }
        endpoints
    }
}

/// The last part of a key is a slot.
fn service_and_slot(key: &str) -> (&str, u32) {
    let (service, slot) = key.rsplit_once(" . ").expect("a key with a slot");
    (service, slot_of(slot))
}

/// A number as the program shows it: within a key as it is, alone with its bytes in the other order.
fn slot_of(text: &str) -> u32 {
    u32::from_str_radix(text.trim_start_matches("0x"), 16).expect("a number in hexadecimal digits")
}

/// Everything that decides about packets, in lines that are the same for two tables that do the same.
pub(crate) fn meaning(node: &NetNs) -> Vec<String> {
    ["ip", "ip6"].into_iter().flat_map(|family| meaning_of(node, family)).collect()
}

fn meaning_of(node: &NetNs, family: &str) -> Vec<String> {
    // A program that dies on the way must not pass for a table that is not there.
    let table = format!("table {family} kube-netproxy");
    let text = node.sh(&format!("nft list tables | grep -qx '{table}' || exit 0; nft list {table}"));
    let listed = Listed::new(&text);
    if listed.chains.is_empty() {
        return vec![format!("{family}: no table")];
    }
    let mut ways = listed.ways("services", "steps");
    ways.extend(["inside", "outside"].into_iter().flat_map(|map| listed.ways(map, "targets")));
    let used: BTreeSet<_> = ways.iter().map(|(_, way)| way.trim_start_matches("goto ").to_owned()).collect();
    let balances = |name: &str| name.starts_with('b') && name[1..].starts_with(|c: char| c.is_ascii_digit());
    // Chains that nothing leads to may stay for a while.
    let chains = listed.chains.iter().filter(|(name, _)| !balances(name) || used.contains(*name));
    let sets = ["hairpin", "addresses", "guarded", "sources"];
    let members = sets.iter().flat_map(|set| listed.of(set).map(move |(key, _)| format!("{set} {key}")));
    let mut lines: Vec<_> = members.collect();
    lines.extend(ways.iter().map(|(from, to)| format!("{from} -> {to}")));
    lines.extend(chains.map(|(name, body)| format!("{name}: {body}")));
    lines.extend(listed.endpoints().iter().map(|(service, endpoints)| format!("{service:?} {endpoints:?}")));
    lines.iter().map(|line| format!("{family} {line}")).collect()
}

/// Chains that are there.
pub(crate) fn chains(node: &NetNs) -> usize {
    Listed::new(&node.sh("nft list table ip kube-netproxy")).chains.len()
}
