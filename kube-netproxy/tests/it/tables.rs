//! Parses the output of `nft list` into a normalized form that does not depend on the history of changes.

use std::collections::{BTreeMap, BTreeSet};

use crate::network::NetNs;

/// The index in the `endpoints` map at which a Service's node-local endpoints start, for external traffic.
const LOCAL_SLOTS: u32 = 1 << 16;

/// Whether the `nft` binary is available.
pub(crate) fn has_nft() -> bool {
    test_support::require_programs(&["nft"])
}

/// A parsed nftables table: the elements of each map and set, and the text of each chain.
#[derive(Debug, Default)]
struct ParsedTable {
    elements: BTreeMap<String, BTreeMap<String, String>>,
    chains: BTreeMap<String, String>,
}

impl ParsedTable {
    fn new(text: &str) -> Self {
        let mut table_dump = Self::default();
        let mut block = None::<(&str, &str, String)>;
        for line in text.lines() {
            let words: Vec<_> = line.split_whitespace().collect();
            match (&mut block, words.as_slice()) {
                (None, [kind @ ("map" | "set" | "chain"), name, "{"]) => {
                    block = Some((kind, name, String::new()))
                }
                (Some((kind, name, body)), ["}"]) => {
                    table_dump.add_block(kind, name, body);
                    block = None;
                }
                (Some((_, _, body)), _) => *body += &(line.trim().to_owned() + "\n"),
                (None, _) => {}
            }
        }
        table_dump
    }

    fn add_block(&mut self, kind: &str, name: &str, body: &str) {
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

    fn elements_of(&self, map: &str) -> impl Iterator<Item = (&str, &str)> {
        let elements = self.elements.get(map).into_iter().flatten();
        elements.map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// Returns each key of `map` with its verdict, resolving chain IDs through the map `chains`.
    fn resolved_verdicts(&self, map: &str, chains: &str) -> Vec<(String, String)> {
        let chain = |number: &str| self.elements[chains].get(number).expect("a number of a chain");
        self.elements_of(map).map(|(key, number)| (format!("{map} {key}"), chain(number).clone())).collect()
    }

    /// Returns the endpoints of each Service address and port, and their round-robin numbers in the nftables
    /// map, as sets.
    fn endpoints(&self) -> BTreeMap<(String, bool), (BTreeSet<u32>, BTreeSet<String>)> {
        let mut endpoints = BTreeMap::<_, (BTreeSet<_>, BTreeSet<_>)>::new();
        let sticky: BTreeSet<_> =
            self.elements_of("members").map(|(key, _)| service_and_slot(key).0).collect();
        let plain =
            self.elements_of("endpoints").filter(|(key, _)| !sticky.contains(service_and_slot(key).0));
        let numbered = self.elements_of("members").map(|(key, number)| {
            let service = service_and_slot(key).0;
            let number = parse_hex(number).swap_bytes();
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

/// Splits an nftables map key into the Service's address, protocol and port, and the trailing endpoint index.
fn service_and_slot(key: &str) -> (&str, u32) {
    let (service, slot) = key.rsplit_once(" . ").expect("a key with a slot");
    (service, parse_hex(slot))
}

/// Parses a hexadecimal number as `nft` prints it: in normal byte order within a key, but byte-swapped on its own.
fn parse_hex(text: &str) -> u32 {
    u32::from_str_radix(text.trim_start_matches("0x"), 16).expect("a number in hexadecimal digits")
}

/// Returns the node's Service rules as normalized lines, which are equal for tables that behave the same.
pub(crate) fn normalized_rules(node: &NetNs) -> Vec<String> {
    ["ip", "ip6"].into_iter().flat_map(|family| normalized_family_rules(node, family)).collect()
}

fn normalized_family_rules(node: &NetNs, family: &str) -> Vec<String> {
    // A crash of `nft` must not be mistaken for a missing table.
    let table = format!("table {family} kube-netproxy");
    let text = node.sh(&format!("nft list tables | grep -qx '{table}' || exit 0; nft list {table}"));
    let table_dump = ParsedTable::new(&text);
    if table_dump.chains.is_empty() {
        return vec![format!("{family}: no table")];
    }
    let mut verdicts = table_dump.resolved_verdicts("services", "steps");
    verdicts.extend(
        ["inside", "outside"].into_iter().flat_map(|map| table_dump.resolved_verdicts(map, "targets")),
    );
    let used: BTreeSet<_> =
        verdicts.iter().map(|(_, verdict)| verdict.trim_start_matches("goto ").to_owned()).collect();
    let is_balancing_chain =
        |name: &str| name.starts_with('b') && name[1..].starts_with(|c: char| c.is_ascii_digit());
    // Ignore unreferenced chains, which are deleted lazily.
    let chains =
        table_dump.chains.iter().filter(|(name, _)| !is_balancing_chain(name) || used.contains(*name));
    let sets = ["hairpin", "addresses", "guarded", "sources-tcp", "sources-udp", "sources-sctp"];
    let members =
        sets.iter().flat_map(|set| table_dump.elements_of(set).map(move |(key, _)| format!("{set} {key}")));
    let mut lines: Vec<_> = members.collect();
    lines.extend(verdicts.iter().map(|(from, to)| format!("{from} -> {to}")));
    lines.extend(chains.map(|(name, body)| format!("{name}: {body}")));
    lines.extend(
        table_dump.endpoints().iter().map(|(service, endpoints)| format!("{service:?} {endpoints:?}")),
    );
    lines.iter().map(|line| format!("{family} {line}")).collect()
}

/// Returns the number of chains in the IPv4 Service table.
pub(crate) fn chain_count(node: &NetNs) -> usize {
    ParsedTable::new(&node.sh("nft list table ip kube-netproxy")).chains.len()
}
