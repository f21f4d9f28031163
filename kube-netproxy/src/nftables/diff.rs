//! Tracks the contents of the kernel's Service table, and computes the minimal change to the desired state.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use kube_netproxy_netlink::message::NetlinkBatch;

use super::capacity::MapCapacity;
use super::chain::{BalancingChainSpec, EndpointScope, LOCAL_SLOTS, ServiceChain, SnatScope};
use super::element::{
    DispatchTarget, EncodedElements, MapElement, encode_address, encode_chain, encode_hairpin,
};
use super::expr::Verdict;
use super::layout::{FrontendKind, TableLayout};
use super::map;
use super::object::{NftMessageType, TABLE, TableWriter};
use crate::{Backend, Config, Destination, Family, Frontend, FrontendAction, FrontendKey, Masquerade};

/// Maximum number of unreferenced chains to keep. The next change may reuse them, and adding a chain makes
/// the kernel check the whole table for loops.
const MAX_IDLE_CHAINS: usize = 64;

/// A frontend (a Service address and port) as installed in the kernel, with its endpoints in the order of
/// their map indexes.
#[derive(Debug, Clone)]
struct InstalledFrontend {
    frontend: Arc<Frontend>,
    sources: Option<Arc<[IpNet]>>,
    cluster: Vec<Backend>,
    local: Vec<Backend>,
    /// The stable IDs that session affinity entries use to refer to the endpoints; empty without session affinity.
    endpoint_ids: EndpointIds,
}

/// Stable endpoint IDs for session affinity. An ID is never reused, since affinity entries may still hold it.
#[derive(Debug, Clone, Default)]
struct EndpointIds {
    ids: BTreeMap<Backend, u32>,
    next: u32,
}

impl EndpointIds {
    /// Assigns IDs to `backends`. Endpoints that already have an ID keep it.
    fn reassign<'a>(&self, backends: impl IntoIterator<Item = &'a Backend>) -> Self {
        let mut ids = BTreeMap::new();
        let mut next = self.next;
        for backend in backends {
            let Entry::Vacant(entry) = ids.entry(*backend) else { continue };
            if let Some(id) = self.ids.get(backend) {
                entry.insert(*id);
            } else {
                entry.insert(next);
                next += 1;
            }
        }
        Self { ids, next }
    }

    /// Adds the map elements for the endpoint at index `slot` of a Service's endpoint list.
    fn push_elements(&self, slot: u32, backend: Backend, elements: &mut Vec<MapElement>) {
        if let Some(id) = self.ids.get(&backend) {
            elements.push(MapElement::Member(slot, *id));
            elements.push(MapElement::Endpoint(*id, backend));
        } else {
            elements.push(MapElement::Endpoint(slot, backend));
        }
    }
}

/// A desired frontend and its allowed source ranges (`None` allows all sources).
#[derive(Debug, Clone)]
pub(super) struct DesiredFrontend {
    pub(super) frontend: Arc<Frontend>,
    pub(super) sources: Option<Arc<[IpNet]>>,
}

/// A desired change to a frontend or to a local endpoint.
#[derive(Debug, Clone)]
pub(super) enum ServiceTableChange {
    Frontend(FrontendKey, Option<DesiredFrontend>),
    LocalEndpoint(IpAddr, bool),
}

impl ServiceTableChange {
    pub(super) fn family(&self) -> Family {
        match self {
            Self::Frontend(key, _) => key.destination.family(),
            Self::LocalEndpoint(address, _) => Family::of(*address),
        }
    }
}

/// The cached contents of the Service table of one IP family.
#[derive(Debug)]
pub(super) struct ServiceTable {
    layout: TableLayout,
    /// Whether the table exists in the kernel.
    exists: bool,
    frontends: HashMap<FrontendKey, InstalledFrontend>,
    hairpin: BTreeSet<IpAddr>,
    /// Cluster IPs, each with its number of frontends.
    addresses: HashMap<IpAddr, usize>,
    /// The elements of the verdict maps, which lead from a chain ID to its chain.
    chains: BTreeMap<DispatchTarget, RefCountedChain>,
    /// The numeric ID that the next new nftables chain gets.
    next_chain_id: u32,
    /// Number of entries of `chains` that no element refers to, kept so that a sync need not count them.
    idle_chains: usize,
    /// The load-balancing chains in the kernel. Both verdict maps may lead to the same one.
    balancing_chains: BTreeSet<BalancingChainSpec>,
}

/// A chain's ID and the number of elements that refer to it.
#[derive(Debug, Clone, Copy)]
struct RefCountedChain {
    id: u32,
    ref_count: usize,
}

/// The number of elements that a change adds and removes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct ElementChangeCount {
    pub(super) added: usize,
    pub(super) removed: usize,
}

/// The chains and elements that one transaction adds and removes.
#[derive(Debug, Default)]
struct TransactionPlan {
    new_balancing_chains: Vec<BalancingChainSpec>,
    /// The new elements of the verdict maps, each with its chain ID.
    chains: Vec<(DispatchTarget, u32)>,
    /// The unreferenced load-balancing chains that the transaction deletes.
    unused_balancing_chains: BTreeSet<BalancingChainSpec>,
    removed: BTreeMap<&'static str, EncodedElements>,
    added: BTreeMap<&'static str, EncodedElements>,
}

impl ServiceTable {
    pub(super) fn new(family: Family, config: &Config) -> Self {
        Self {
            layout: TableLayout::new(family, config),
            exists: false,
            frontends: HashMap::new(),
            hairpin: BTreeSet::new(),
            addresses: HashMap::new(),
            chains: BTreeMap::new(),
            next_chain_id: 0,
            idle_chains: 0,
            balancing_chains: BTreeSet::new(),
        }
    }

    /// Whether the table exists in the kernel.
    pub(super) fn exists(&self) -> bool {
        self.exists
    }

    /// Returns the frontend that is installed for `key`.
    pub(super) fn installed_frontend(&self, key: &FrontendKey) -> Option<&Frontend> {
        self.frontends.get(key).map(|installed| &*installed.frontend)
    }

    /// Writes the changes into `batch` and updates the cached state as if they had succeeded. If the batch
    /// fails, this value must be discarded.
    pub(super) fn write_changes(
        &mut self,
        desired: &[ServiceTableChange],
        batch: &mut NetlinkBatch,
    ) -> ElementChangeCount {
        let mut writer = TableWriter { batch, family: self.layout.family, table: TABLE };
        // A table without Service chains or hairpin entries only blocks the Service CIDRs, so it can be
        // recreated without losing state.
        let is_unused = self.chains.is_empty() && self.hairpin.is_empty();
        let capacity = if is_unused { map_capacity(desired) } else { None };
        if !self.exists || capacity.is_some() {
            if desired.is_empty() && !self.layout.has_service_cidrs() {
                return ElementChangeCount::default();
            }
            // Delete any table left by an earlier process in the same transaction.
            writer.new_table();
            writer.delete_table();
            writer.new_table();
            self.write_static_rules(capacity, &mut writer);
        }

        let mut plan = TransactionPlan::default();
        for change in desired {
            match change {
                ServiceTableChange::Frontend(key, frontend) => {
                    self.update_frontend(*key, frontend.clone(), &mut plan)
                }
                ServiceTableChange::LocalEndpoint(address, present) => {
                    self.update_local_endpoint(*address, *present, &mut plan)
                }
            }
        }
        if self.idle_chains > MAX_IDLE_CHAINS {
            self.delete_idle_chains(&mut plan);
        }
        plan.write(&self.layout, &mut writer)
    }

    /// Writes the creation of the table without Services, which fails if it already exists. Returns false,
    /// writing nothing, if there are no Service CIDRs to block.
    pub(super) fn create_empty(&mut self, batch: &mut NetlinkBatch) -> bool {
        if !self.layout.has_service_cidrs() {
            return false;
        }
        let mut writer = TableWriter { batch, family: self.layout.family, table: TABLE };
        writer.new_table_exclusive();
        self.write_static_rules(None, &mut writer);
        true
    }

    /// Writes the table's static maps, chains and rules.
    fn write_static_rules(&mut self, capacity: Option<MapCapacity>, writer: &mut TableWriter<'_>) {
        for (id, shape) in (1..).zip(self.layout.maps()) {
            writer.map(&shape.with_capacity(capacity), id);
        }
        // A rule may jump to any chain, so all of them exist before the first rule.
        let chains = self.layout.chains();
        for chain in &chains {
            writer.chain(chain.name, chain.hook);
        }
        for chain in &chains {
            for rule in &chain.rules {
                writer.rule(chain.name, rule);
            }
        }
        self.exists = true;
    }

    /// Deletes the table, whether it exists or not.
    pub(super) fn destroy(family: Family, batch: &mut NetlinkBatch) {
        let mut writer = TableWriter { batch, family, table: TABLE };
        writer.new_table();
        writer.delete_table();
    }

    fn update_frontend(
        &mut self,
        key: FrontendKey,
        desired: Option<DesiredFrontend>,
        plan: &mut TransactionPlan,
    ) {
        let old = self.frontends.remove(&key);
        if let Destination::Address(address) = key.destination
            && old.is_some() != desired.is_some()
            && self.layout.is_cluster_ip(address)
        {
            if desired.is_some() {
                self.acquire_cluster_ip(address, plan);
            } else {
                self.release_cluster_ip(address, plan);
            }
        }

        // Only the elements that differ are written.
        let new = desired.map(|spec| InstalledFrontend::new(spec, old.as_ref()));
        let before = old.map(|installed| installed.entries(&key)).unwrap_or_default();
        let after = new.as_ref().map(|installed| installed.entries(&key)).unwrap_or_default();
        for entry in before.iter().filter(|entry| after.binary_search(entry).is_err()) {
            if let Some(chain) = entry.chain() {
                self.release_chain(chain);
            }
            plan.removed(entry.map(&key)).push(|out| entry.encode_deletion(&key, out));
        }
        for entry in after.iter().filter(|entry| before.binary_search(entry).is_err()) {
            let chain_id = match entry.chain() {
                Some(chain) => self.acquire_chain(chain, plan),
                None => 0,
            };
            plan.added(entry.map(&key)).push(|out| entry.encode_addition(&key, chain_id, out));
        }
        if let Some(new) = new {
            self.frontends.insert(key, new);
        }
    }

    /// Counts a frontend of a cluster IP. The first one adds the IP to the set.
    fn acquire_cluster_ip(&mut self, address: IpAddr, plan: &mut TransactionPlan) {
        let frontends = self.addresses.entry(address).or_default();
        if *frontends == 0 {
            plan.added(map::ADDRESSES).push(|out| encode_address(address, out));
        }
        *frontends += 1;
    }

    /// Stops counting a frontend of a cluster IP. The last one removes the IP from the set.
    fn release_cluster_ip(&mut self, address: IpAddr, plan: &mut TransactionPlan) {
        let Some(frontends) = self.addresses.get_mut(&address) else { return };
        *frontends -= 1;
        if *frontends == 0 {
            plan.removed(map::ADDRESSES).push(|out| encode_address(address, out));
            self.addresses.remove(&address);
        }
    }

    fn update_local_endpoint(&mut self, address: IpAddr, present: bool, plan: &mut TransactionPlan) {
        if present && self.hairpin.insert(address) {
            plan.added(map::HAIRPIN).push(|out| encode_hairpin(address, out));
        } else if !present && self.hairpin.remove(&address) {
            plan.removed(map::HAIRPIN).push(|out| encode_hairpin(address, out));
        }
    }

    /// Adds a reference to a chain, creating it on first use, and returns its ID.
    fn acquire_chain(&mut self, chain: DispatchTarget, plan: &mut TransactionPlan) -> u32 {
        if let Verdict::Goto(ServiceChain::Balance(spec)) = chain.verdict
            && self.balancing_chains.insert(spec)
        {
            plan.new_balancing_chains.push(spec);
        }

        let chain_ref = self.chains.entry(chain).or_insert_with(|| {
            let id = self.next_chain_id;
            self.next_chain_id = id.wrapping_add(1);
            self.idle_chains += 1;
            plan.chains.push((chain, id));
            RefCountedChain { id, ref_count: 0 }
        });
        if chain_ref.ref_count == 0 {
            self.idle_chains -= 1;
        }
        chain_ref.ref_count += 1;
        chain_ref.id
    }

    /// Drops one reference to a chain.
    fn release_chain(&mut self, chain: DispatchTarget) {
        if let Some(chain_ref) = self.chains.get_mut(&chain) {
            chain_ref.ref_count = chain_ref.ref_count.saturating_sub(1);
            if chain_ref.ref_count == 0 {
                self.idle_chains += 1;
            }
        }
    }

    /// Deletes all unreferenced chains.
    fn delete_idle_chains(&mut self, plan: &mut TransactionPlan) {
        for (target, chain_ref) in self.chains.extract_if(.., |_, chain_ref| chain_ref.ref_count == 0) {
            plan.removed(target.map).push(|out| encode_chain(chain_ref.id, None, out));
        }
        self.idle_chains = 0;

        // A load-balancing chain goes once neither verdict map leads to it.
        let unused = self.balancing_chains.extract_if(.., |spec| {
            let verdict = Verdict::Goto(ServiceChain::Balance(*spec));
            !self.chains.contains_key(&DispatchTarget { map: map::CHAINS, verdict })
                && !self.chains.contains_key(&DispatchTarget { map: map::TARGETS, verdict })
        });
        plan.unused_balancing_chains = unused.collect();
    }

    /// Returns a deletion for each Service address and local endpoint in the table that is missing from `desired`.
    pub(super) fn stale_entries(&self, desired: &[ServiceTableChange]) -> Vec<ServiceTableChange> {
        let mut keys = BTreeSet::new();
        let mut addresses = BTreeSet::new();
        for change in desired {
            match change {
                ServiceTableChange::Frontend(key, _) => keys.insert(*key),
                ServiceTableChange::LocalEndpoint(address, _) => addresses.insert(*address),
            };
        }

        let frontends = self.frontends.keys().filter(|key| !keys.contains(*key));
        let hairpins = self.hairpin.iter().filter(|address| !addresses.contains(*address));
        frontends
            .map(|key| ServiceTableChange::Frontend(*key, None))
            .chain(hairpins.map(|address| ServiceTableChange::LocalEndpoint(*address, false)))
            .collect()
    }
}

impl InstalledFrontend {
    fn new(spec: DesiredFrontend, old: Option<&Self>) -> Self {
        let DesiredFrontend { frontend, sources } = spec;
        let local = frontend.local.as_ref().map(FrontendAction::backends).unwrap_or_default();
        let cluster = assign_slots(old.map_or(&[], |old| &old.cluster), frontend.target.backends());
        let local = assign_slots(old.map_or(&[], |old| &old.local), local);

        let no_ids = EndpointIds::default();
        let old_ids = old.map_or(&no_ids, |old| &old.endpoint_ids);
        let endpoint_ids = if frontend.affinity.is_some() {
            old_ids.reassign(cluster.iter().chain(&local))
        } else {
            old_ids.reassign([])
        };
        Self { frontend, sources, cluster, local, endpoint_ids }
    }

    /// Returns this frontend's map elements, sorted.
    fn entries(&self, key: &FrontendKey) -> Vec<MapElement> {
        let is_node_port = matches!(key.destination, Destination::NodePort(_));
        let kind = if is_node_port { FrontendKind::NodePort } else { FrontendKind::Address };
        let inside = self.verdict(kind);
        let mut entries = match &self.frontend.local {
            None => vec![MapElement::Service(inside)],
            Some(local) => vec![
                MapElement::Service(Verdict::Goto(ServiceChain::Origin(kind))),
                MapElement::Internal(inside),
                MapElement::External(self.external_verdict(local, kind)),
            ],
        };

        let slots = (0..).zip(&self.cluster).chain((LOCAL_SLOTS..).zip(&self.local));
        for (slot, backend) in slots {
            self.endpoint_ids.push_elements(slot, *backend, &mut entries);
        }
        if let Some(sources) = &self.sources {
            entries.push(MapElement::Restricted);
            entries.extend(sources.iter().copied().map(MapElement::Source));
        }

        // With session affinity, an endpoint in both the cluster-wide and the node-local list appears twice.
        entries.sort_unstable();
        entries.dedup();
        entries
    }

    fn verdict(&self, kind: FrontendKind) -> Verdict<ServiceChain> {
        let snat = match self.frontend.masquerade {
            Masquerade::Outside => SnatScope::External,
            Masquerade::Always => SnatScope::All,
        };
        self.target_verdict(&self.frontend.target, EndpointScope::Cluster, kind, snat)
    }

    fn external_verdict(&self, target: &FrontendAction, kind: FrontendKind) -> Verdict<ServiceChain> {
        self.target_verdict(target, EndpointScope::Local, kind, SnatScope::Never)
    }

    fn target_verdict(
        &self,
        target: &FrontendAction,
        scope: EndpointScope,
        kind: FrontendKind,
        snat: SnatScope,
    ) -> Verdict<ServiceChain> {
        let endpoints = match scope {
            EndpointScope::Cluster => self.cluster.len(),
            EndpointScope::Local => self.local.len(),
        };
        match target {
            FrontendAction::Reject => Verdict::Goto(ServiceChain::Reject),
            FrontendAction::Drop => Verdict::Drop,
            FrontendAction::Balance(_) => Verdict::Goto(ServiceChain::Balance(BalancingChainSpec {
                endpoints: u32::try_from(endpoints).unwrap_or(LOCAL_SLOTS),
                scope,
                kind,
                snat,
                affinity: self.frontend.affinity,
            })),
        }
    }
}

/// Orders a Service's endpoints so that as few as possible change their index in the `endpoints` map.
/// Endpoints beyond the first `LOCAL_SLOTS` are dropped.
fn assign_slots(old: &[Backend], desired: &[Backend]) -> Vec<Backend> {
    let desired = desired.get(..LOCAL_SLOTS as usize).unwrap_or(desired);
    let mut slots: Vec<Option<Backend>> = vec![None; desired.len()];
    let mut installed = BTreeSet::new();
    for (slot, backend) in slots.iter_mut().zip(old) {
        if desired.binary_search(backend).is_ok() {
            installed.insert(*backend);
            *slot = Some(*backend);
        }
    }

    // The new and the displaced endpoints fill the gaps.
    let mut rest = desired.iter().filter(|backend| !installed.contains(*backend)).copied();
    slots.into_iter().filter_map(|slot| slot.or_else(|| rest.next())).collect()
}

impl TransactionPlan {
    fn removed(&mut self, map: &'static str) -> &mut EncodedElements {
        self.removed.entry(map).or_default()
    }

    fn added(&mut self, map: &'static str) -> &mut EncodedElements {
        self.added.entry(map).or_default()
    }

    /// Writes the planned chain and element changes to the batch. Removals come first, because changing a
    /// key's value is a removal followed by an addition.
    fn write(mut self, layout: &TableLayout, writer: &mut TableWriter<'_>) -> ElementChangeCount {
        self.write_chains(layout, writer);
        for (map, elements) in &self.removed {
            elements.write(NftMessageType::DeleteElements, map, writer);
        }
        for (map, elements) in &self.added {
            elements.write(NftMessageType::NewElements, map, writer);
        }
        for spec in &self.unused_balancing_chains {
            writer.delete_chain(&spec.to_string());
        }

        ElementChangeCount {
            added: self.added.values().map(|elements| elements.count).sum(),
            removed: self.removed.values().map(|elements| elements.count).sum(),
        }
    }

    fn write_chains(&mut self, layout: &TableLayout, writer: &mut TableWriter<'_>) {
        for spec in &self.new_balancing_chains {
            let name = spec.to_string();
            writer.chain(&name, None);
            for rule in spec.rules(layout) {
                writer.rule(&name, &rule);
            }
        }
        for (DispatchTarget { map, verdict }, number) in std::mem::take(&mut self.chains) {
            let target = match verdict {
                Verdict::Accept => Verdict::Accept,
                Verdict::Drop => Verdict::Drop,
                Verdict::Jump(chain) | Verdict::Goto(chain) => Verdict::Goto(chain.to_string()),
            };
            self.added(map).push(|out| encode_chain(number, Some(&target), out));
        }
    }
}

/// Computes the map sizes for a new table with the given contents.
fn map_capacity(changes: &[ServiceTableChange]) -> Option<MapCapacity> {
    let mut frontends = 0;
    let mut endpoints = 0;
    for change in changes {
        let ServiceTableChange::Frontend(_, Some(desired)) = change else { continue };
        let targets = std::iter::once(&desired.frontend.target).chain(&desired.frontend.local);
        frontends += 1;
        endpoints += targets.map(|target| target.backends().len().max(1)).sum::<usize>();
    }
    MapCapacity::new(frontends, endpoints)
}
