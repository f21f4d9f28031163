//! Derives the admitted nodes and host ports from API objects, at a cost that follows each change. Performs no I/O.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube_ctrl_informer::{Field, Key};
use kube_node_seam::Protocol;

use super::ports::parse_protocol;
use crate::network::mesh;

/// A fact that at least one object declares.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Entry {
    NodeIp(IpAddr),
    HostPort(Protocol, u16),
    ServiceCidr(IpNet),
}

/// The entries of one object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Declaration {
    entries: Vec<Entry>,
    /// The addresses of an EndpointSlice, whose entries count only on a host that has one of them.
    addresses: Option<Vec<IpAddr>>,
}

impl Declaration {
    pub(super) fn of_node(node: &Node) -> Self {
        Self { entries: mesh::node_ips(node).map(Entry::NodeIp).collect(), addresses: None }
    }

    /// Reads a pod of this node.
    pub(super) fn of_pod(pod: &Pod) -> Self {
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
        let Some(spec) = &pod.spec else { return Self::default() };
        if spec.host_network != Some(true) || matches!(phase, Some("Succeeded" | "Failed")) {
            return Self::default();
        }

        let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
        let ports = containers.flat_map(|container| container.ports.iter().flatten());
        let entries = ports.filter_map(|port| host_port(port.protocol.as_deref(), port.container_port));
        Self { entries: entries.collect(), addresses: None }
    }

    /// Reads all endpoints, since clients of a headless Service and monitoring also connect to unready ones.
    pub(super) fn of_slice(slice: &EndpointSlice) -> Self {
        let ports = slice.ports.iter().flatten();
        let entries = ports.filter_map(|port| host_port(port.protocol.as_deref(), port.port?));

        let endpoints = slice.endpoints.items().iter();
        let addresses = endpoints.flat_map(|endpoint| &endpoint.addresses);
        let addresses = addresses.filter_map(|address| address.parse().ok());
        Self { entries: entries.collect(), addresses: Some(addresses.collect()) }
    }

    pub(super) fn of_service_cidrs<'a>(cidrs: impl Iterator<Item = &'a str>) -> Self {
        let entries = cidrs.filter_map(|cidr| cidr.parse().ok()).map(Entry::ServiceCidr);
        Self { entries: entries.collect(), addresses: None }
    }

    fn entries_on(&self, host: &BTreeSet<IpAddr>) -> &[Entry] {
        match &self.addresses {
            Some(addresses) if !addresses.iter().any(|address| host.contains(address)) => &[],
            _ => &self.entries,
        }
    }
}

fn host_port(protocol: Option<&str>, port: i32) -> Option<Entry> {
    Some(Entry::HostPort(parse_protocol(protocol.unwrap_or("TCP"))?, u16::try_from(port).ok()?))
}

/// A kind whose objects declare entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Node,
    Pod,
    EndpointSlice,
    ServiceCidr,
}

/// The entries that have appeared or disappeared.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct EntryChanges {
    pub(super) added: BTreeSet<Entry>,
    pub(super) removed: BTreeSet<Entry>,
}

impl EntryChanges {
    /// Records that an entry has appeared. That cancels out a removal which is still pending.
    fn record_added(&mut self, entry: Entry) {
        let was_removed = self.removed.remove(&entry);
        if !was_removed {
            self.added.insert(entry);
        }
    }

    /// Records that an entry has disappeared. That cancels out an addition which is still pending.
    fn record_removed(&mut self, entry: Entry) {
        let was_added = self.added.remove(&entry);
        if !was_added {
            self.removed.insert(entry);
        }
    }
}

/// The declarations of all objects.
#[derive(Debug, Default)]
pub(super) struct Declarations {
    objects: BTreeMap<(Kind, Key), Declaration>,
    host_addresses: BTreeSet<IpAddr>,
    counts: EntryCounts,
}

impl Declarations {
    /// Replaces an object's declaration. That of a deleted object is the default.
    pub(super) fn set(&mut self, kind: Kind, key: Key, declaration: Declaration) {
        let key = (kind, key);
        self.counts.add(declaration.entries_on(&self.host_addresses));
        if let Some(previous) = self.objects.remove(&key) {
            self.counts.remove(previous.entries_on(&self.host_addresses));
        }
        if !declaration.entries.is_empty() {
            self.objects.insert(key, declaration);
        }
    }

    /// Forgets the objects of a kind that a complete list has left out.
    pub(super) fn retain(&mut self, kind: Kind, listed: &BTreeSet<Key>) {
        let deleted = self.objects.extract_if(.., |(of, key), _| *of == kind && !listed.contains(key));
        for (_, declaration) in deleted {
            self.counts.remove(declaration.entries_on(&self.host_addresses));
        }
    }

    pub(super) fn set_host_addresses(&mut self, addresses: BTreeSet<IpAddr>) {
        if addresses == self.host_addresses {
            return;
        }
        for declaration in self.objects.values() {
            self.counts.add(declaration.entries_on(&addresses));
            self.counts.remove(declaration.entries_on(&self.host_addresses));
        }
        self.host_addresses = addresses;
    }

    /// Returns the changes since the last call.
    pub(super) fn take_changes(&mut self) -> EntryChanges {
        std::mem::take(&mut self.counts.changes)
    }
}

/// The number of times that each entry is declared.
#[derive(Debug, Default)]
struct EntryCounts {
    counts: BTreeMap<Entry, usize>,
    changes: EntryChanges,
}

impl EntryCounts {
    fn add(&mut self, entries: &[Entry]) {
        for entry in entries {
            let count = self.counts.entry(*entry).or_default();
            *count += 1;
            if *count == 1 {
                self.changes.record_added(*entry);
            }
        }
    }

    fn remove(&mut self, entries: &[Entry]) {
        for entry in entries {
            let Some(count) = self.counts.remove(entry) else { continue };
            if count > 1 {
                self.counts.insert(*entry, count - 1);
            } else {
                self.changes.record_removed(*entry);
            }
        }
    }
}
