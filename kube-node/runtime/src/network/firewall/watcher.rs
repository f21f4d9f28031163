//! Watches the objects that declare nodes, host ports and Service CIDRs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::{BoxStream, select_all};
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::DynamicObject;
use kube::{Client, Resource};
use kube_ctrl_informer::{Event, Key, Source, Versioned, decode, seed_for};
use kube_shared_base::next_poll;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep_until};

use super::declarations::{Declaration, Declarations, EntryChanges, Kind};
use crate::network::host;

const ADDRESS_POLL_INTERVAL: Duration = Duration::from_secs(3);
/// The most events that go into one change of the kernel's sets.
const MAX_BATCH: usize = 1024;
/// The path is spelled out, because the type exists only in recent versions of `k8s-openapi`.
const SERVICE_CIDRS_PATH: &str = "/apis/networking.k8s.io/v1/servicecidrs";

/// An endless watch of the cluster's declarations.
pub(super) struct DeclarationWatcher {
    batches: BoxStream<'static, Vec<(Kind, Event<WatchedObject>)>>,
    declarations: Declarations,
    /// The keys seen so far in each list in progress.
    listing: BTreeMap<Kind, BTreeSet<Key>>,
    /// The kinds whose first list is incomplete.
    unlisted: BTreeSet<Kind>,
    next_address_poll: Instant,
}

struct WatchedObject {
    key: Key,
    version: Option<String>,
    declaration: Declaration,
}

impl Versioned for WatchedObject {
    fn version(&self) -> Option<&str> {
        self.version.as_deref()
    }
}

impl DeclarationWatcher {
    pub(super) fn new(client: &Client, node_name: &str) -> Self {
        let seed = seed_for(&format!("firewall of {node_name}"));
        let pods = Source::all::<Pod>(client.clone(), seed).fields(format!("spec.nodeName={node_name}"));
        let slices = Source::all::<EndpointSlice>(client.clone(), seed);
        let service_cidrs = Source::new(client.clone(), SERVICE_CIDRS_PATH, seed);

        let watches = [
            (Kind::Node, events(Source::all::<Node>(client.clone(), seed), Declaration::of_node)),
            (Kind::Pod, events(pods, Declaration::of_pod)),
            (Kind::EndpointSlice, events(slices, Declaration::of_slice)),
            (Kind::ServiceCidr, events(service_cidrs, read_service_cidr)),
        ];
        let unlisted = watches.iter().map(|(kind, _)| *kind).collect();
        let streams = watches.map(|(kind, events)| events.map(move |event| (kind, event)));

        Self {
            batches: select_all(streams).ready_chunks(MAX_BATCH).boxed(),
            declarations: Declarations::default(),
            listing: BTreeMap::new(),
            unlisted,
            next_address_poll: Instant::now(),
        }
    }

    /// Returns all entries, once every kind is listed.
    pub(super) async fn list(&mut self) -> EntryChanges {
        while !self.unlisted.is_empty() {
            self.step().await;
        }
        self.poll_addresses();
        self.declarations.take_changes()
    }

    /// Waits for the next changes after [`list`](Self::list).
    pub(super) async fn changed(&mut self) -> EntryChanges {
        loop {
            self.step().await;
            let changes = self.declarations.take_changes();
            if changes != EntryChanges::default() {
                return changes;
            }
        }
    }

    async fn step(&mut self) {
        tokio::select! {
            Some(batch) = self.batches.next() => {
                for (kind, event) in batch {
                    self.apply(kind, event);
                }
            }
            () = sleep_until(self.next_address_poll) => self.poll_addresses(),
        }
    }

    fn poll_addresses(&mut self) {
        self.next_address_poll = next_poll(ADDRESS_POLL_INTERVAL);
        match host::all_addresses() {
            Ok(addresses) => self.declarations.set_host_addresses(addresses),
            Err(error) => {
                tracing::debug!(%error, "failed to read the host's addresses, keeping the last ones")
            }
        }
    }

    fn apply(&mut self, kind: Kind, event: Event<WatchedObject>) {
        match event {
            Event::Begun => {
                self.listing.insert(kind, BTreeSet::new());
            }
            Event::Applied(object) => {
                self.mark_listed(kind, &object.key);
                self.declarations.set(kind, object.key, object.declaration);
            }
            // An object that cannot be read keeps its last declaration.
            Event::Unreadable(object) => self.mark_listed(kind, &object.key()),
            Event::Deleted(metadata) => {
                self.declarations.set(kind, Key::from(&*metadata), Declaration::default());
            }
            Event::Listed(_) | Event::Absent => {
                self.declarations.retain(kind, &self.listing.remove(&kind).unwrap_or_default());
                self.unlisted.remove(&kind);
            }
            _ => {}
        }
    }

    fn mark_listed(&mut self, kind: Kind, key: &Key) {
        if let Some(keys) = self.listing.get_mut(&kind) {
            keys.insert(key.clone());
        }
    }
}

fn events<K>(source: Source, read: fn(&K) -> Declaration) -> BoxStream<'static, Event<WatchedObject>>
where
    K: Resource + DeserializeOwned + 'static,
{
    source.events(move |text| {
        let object: K = decode(text)?;
        let version = object.meta().resource_version.clone();
        Ok(WatchedObject { key: Key::of(&object), version, declaration: read(&object) })
    })
}

/// The fields of a ServiceCIDR that the firewall reads.
#[derive(Deserialize)]
struct ServiceCidr {
    spec: ServiceCidrSpec,
}

#[derive(Deserialize)]
struct ServiceCidrSpec {
    cidrs: Vec<String>,
}

fn read_service_cidr(object: &DynamicObject) -> Declaration {
    match ServiceCidr::deserialize(&object.data) {
        Ok(ServiceCidr { spec }) => Declaration::of_service_cidrs(spec.cidrs.iter().map(String::as_str)),
        Err(error) => {
            tracing::debug!(name = ?object.metadata.name, %error, "ignoring a ServiceCIDR without a list of CIDRs");
            Declaration::default()
        }
    }
}
