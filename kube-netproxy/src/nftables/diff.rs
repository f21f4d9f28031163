//! What the kernel holds, as we know it, and the least change to what it should hold.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;

use super::chain::{Chain, Class, Hide, LOCAL_SLOTS};
use super::element::{Elements, Entry, Step, encode_address, encode_chain, encode_hairpin};
use super::expr::Verdict;
use super::layout::{Layout, map};
use super::object::{Operation, TABLE, Writer};
use super::room::Room;
use crate::netlink::Batch;
use crate::{Backend, Config, Destination, Family, Frontend, FrontendKey, Masquerade, Target};

/// A frontend and the slots its endpoints are in.
#[derive(Debug, Clone)]
struct Placed {
    frontend: Arc<Frontend>,
    sources: Option<Arc<[IpNet]>>,
    cluster: Vec<Backend>,
    local: Vec<Backend>,
    /// Where clients stick to endpoints.
    numbers: Numbers,
}

/// Numbers by which endpoints are remembered, and the next one.
#[derive(Debug, Clone, Default)]
struct Numbers(BTreeMap<Backend, u32>, u32);

impl Numbers {
    /// Endpoints that stay keep theirs.
    fn of<'a>(old: &Self, backends: impl Iterator<Item = &'a Backend>) -> Self {
        let (mut numbers, mut next) = (BTreeMap::new(), old.1);
        for backend in backends {
            numbers.entry(*backend).or_insert_with(|| {
                old.0.get(backend).copied().unwrap_or_else(|| {
                    next += 1;
                    next - 1
                })
            });
        }
        Self(numbers, next)
    }

    /// The elements of an endpoint in a slot.
    fn place(&self, slot: u32, backend: Backend) -> [Option<Entry>; 2] {
        match self.0.get(&backend) {
            Some(number) => [Some(Entry::Member(slot, *number)), Some(Entry::Endpoint(*number, backend))],
            None => [Some(Entry::Endpoint(slot, backend)), None],
        }
    }
}

/// A frontend and who may use it, if not everybody.
#[derive(Debug, Clone)]
pub(super) struct Wish {
    pub(super) frontend: Arc<Frontend>,
    pub(super) sources: Option<Arc<[IpNet]>>,
}

/// One wanted change.
#[derive(Debug, Clone)]
pub(super) enum Wanted {
    Frontend(FrontendKey, Option<Wish>),
    LocalEndpoint(IpAddr, bool),
}

impl Wanted {
    pub(super) fn family(&self) -> Family {
        match self {
            Self::Frontend(key, _) => key.destination.family(),
            Self::LocalEndpoint(address, _) => Family::of(*address),
        }
    }
}

/// Our table of one family, as the kernel holds it.
#[derive(Debug)]
pub(super) struct Table {
    layout: Layout,
    /// The table is in the kernel.
    exists: bool,
    frontends: HashMap<FrontendKey, Placed>,
    hairpin: BTreeSet<IpAddr>,
    /// Cluster IPs, each with the number of its frontends.
    addresses: HashMap<IpAddr, usize>,
    chains: BTreeMap<Step, Way>,
    /// The number of the next chain.
    next: u32,
    /// Chains that nothing leads to any more.
    idle: usize,
    classes: BTreeSet<Class>,
}

/// A chain's number, and how many elements lead to it.
#[derive(Debug, Clone, Copy)]
struct Way {
    number: u32,
    users: usize,
}

/// Chains that may stay although nothing leads to them: the next change may need them again, and a new one lets the kernel check the whole
/// table for loops.
const IDLE: usize = 64;

/// How many elements a change adds and removes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Cost {
    pub(super) added: usize,
    pub(super) removed: usize,
}

/// A change under way; it becomes the state when the kernel took it.
#[derive(Debug, Default)]
struct Plan {
    classes: Vec<Class>,
    chains: Vec<(Step, u32)>,
    /// Classes whose chains go.
    given_up: BTreeSet<Class>,
    removed: BTreeMap<&'static str, Elements>,
    added: BTreeMap<&'static str, Elements>,
}

impl Table {
    pub(super) fn new(family: Family, config: &Config) -> Self {
        Self {
            layout: Layout::new(family, config),
            exists: false,
            frontends: HashMap::new(),
            hairpin: BTreeSet::new(),
            addresses: HashMap::new(),
            chains: BTreeMap::new(),
            next: 0,
            idle: 0,
            classes: BTreeSet::new(),
        }
    }

    /// Whether the kernel holds the table.
    pub(super) fn exists(&self) -> bool {
        self.exists
    }

    /// What the kernel does with an address.
    pub(super) fn served(&self, key: &FrontendKey) -> Option<&Frontend> {
        self.frontends.get(key).map(|placed| &*placed.frontend)
    }

    /// Writes the change into the batch and takes it for done; after a failure the table has to be thrown away.
    pub(super) fn change(&mut self, wanted: &[Wanted], batch: &mut Batch) -> Cost {
        let mut writer = Writer { batch, family: self.layout.family, table: TABLE };
        // A table that has only held traffic back so far loses nothing by being made anew.
        let is_unused = self.chains.is_empty() && self.hairpin.is_empty();
        let room = is_unused.then(|| Room::for_all(wanted)).flatten();
        if !self.exists || room.is_some() {
            if wanted.is_empty() && !self.layout.guards() {
                return Cost::default();
            }
            // What an earlier process left goes in the same transaction.
            writer.new_table();
            writer.delete_table();
            writer.new_table();
            self.fill(room, &mut writer);
        }
        let mut plan = Plan::default();
        for change in wanted {
            match change {
                Wanted::Frontend(key, frontend) => self.frontend(*key, frontend.clone(), &mut plan),
                Wanted::LocalEndpoint(address, present) => self.local_endpoint(*address, *present, &mut plan),
            }
        }
        if self.idle > IDLE {
            self.give_up_chains(&mut plan);
        }
        plan.write(&self.layout, &mut writer)
    }

    /// Makes the table as it is without services, unless there is one; whether that is worth the attempt.
    pub(super) fn begin(&mut self, batch: &mut Batch) -> bool {
        if !self.layout.guards() {
            return false;
        }
        let mut writer = Writer { batch, family: self.layout.family, table: TABLE };
        writer.first_table();
        self.fill(None, &mut writer);
        true
    }

    /// Makes what is always there.
    fn fill(&mut self, room: Option<Room>, writer: &mut Writer<'_>) {
        for (id, shape) in (1..).zip(self.layout.maps()) {
            writer.map(&shape.within(room), id);
        }
        let chains = self.layout.chains();
        for chain in &chains {
            writer.chain(chain.name, chain.hook);
        }
        for chain in &chains {
            chain.rules.iter().for_each(|rule| writer.rule(chain.name, rule));
        }
        self.exists = true;
    }

    /// Deletes the table, whether it exists or not.
    pub(super) fn destroy(family: Family, batch: &mut Batch) {
        let mut writer = Writer { batch, family, table: TABLE };
        writer.new_table();
        writer.delete_table();
    }

    fn frontend(&mut self, key: FrontendKey, wanted: Option<Wish>, plan: &mut Plan) {
        let old = self.frontends.remove(&key);
        if let Destination::Address(address) = key.destination
            && old.is_some() != wanted.is_some()
            && self.layout.is_cluster_ip(address)
        {
            self.count(address, wanted.is_some(), plan);
        }
        let new = wanted.map(|wish| Placed::new(wish, old.as_ref()));
        let before = old.map(|placed| placed.entries(&key)).unwrap_or_default();
        let after = new.as_ref().map(|placed| placed.entries(&key)).unwrap_or_default();
        for entry in before.iter().filter(|entry| after.binary_search(entry).is_err()) {
            entry.chain().into_iter().for_each(|chain| self.leave(chain));
            plan.removed(entry.map()).push(|out| entry.encode(&key, 0, false, out));
        }
        for entry in after.iter().filter(|entry| before.binary_search(entry).is_err()) {
            let chain = entry.chain().map_or(0, |chain| self.chain(chain, plan));
            plan.added(entry.map()).push(|out| entry.encode(&key, chain, true, out));
        }
        if let Some(new) = new {
            self.frontends.insert(key, new);
        }
    }

    /// Counts a frontend of a cluster IP more, or one less.
    fn count(&mut self, address: IpAddr, more: bool, plan: &mut Plan) {
        let frontends = self.addresses.entry(address).or_default();
        match (more, *frontends) {
            (true, 0) => plan.added(map::ADDRESSES).push(|out| encode_address(address, out)),
            (false, 1) => plan.removed(map::ADDRESSES).push(|out| encode_address(address, out)),
            _ => {}
        }
        *frontends = if more { *frontends + 1 } else { frontends.saturating_sub(1) };
        if *frontends == 0 {
            self.addresses.remove(&address);
        }
    }

    fn local_endpoint(&mut self, address: IpAddr, present: bool, plan: &mut Plan) {
        if present && self.hairpin.insert(address) {
            plan.added(map::HAIRPIN).push(|out| encode_hairpin(address, out));
        } else if !present && self.hairpin.remove(&address) {
            plan.removed(map::HAIRPIN).push(|out| encode_hairpin(address, out));
        }
    }

    /// The number of a chain that one more element leads to. It is made when it is first needed.
    fn chain(&mut self, chain: Step, plan: &mut Plan) -> u32 {
        if let (_, Verdict::Goto(Chain::Balance(class))) = chain
            && self.classes.insert(class)
        {
            plan.classes.push(class);
        }
        let way = self.chains.entry(chain).or_insert_with(|| {
            plan.chains.push((chain, self.next));
            self.idle += 1;
            self.next = self.next.wrapping_add(1);
            Way { number: self.next.wrapping_sub(1), users: 0 }
        });
        self.idle -= usize::from(way.users == 0);
        way.users += 1;
        way.number
    }

    /// One element less leads to a chain.
    fn leave(&mut self, chain: Step) {
        if let Some(way) = self.chains.get_mut(&chain) {
            way.users = way.users.saturating_sub(1);
            self.idle += usize::from(way.users == 0);
        }
    }

    /// Removes every chain that nothing leads to.
    fn give_up_chains(&mut self, plan: &mut Plan) {
        for ((map, _), way) in self.chains.extract_if(.., |_, way| way.users == 0) {
            plan.removed(map).push(|out| encode_chain(way.number, None, out));
        }
        let used = |class: &Class| {
            let target = Verdict::Goto(Chain::Balance(*class));
            [map::CHAINS, map::TARGETS].into_iter().any(|map| self.chains.contains_key(&(map, target)))
        };
        let (kept, given_up) = std::mem::take(&mut self.classes).into_iter().partition(used);
        (self.classes, plan.given_up, self.idle) = (kept, given_up, 0);
    }

    /// Everything the kernel holds for which there is no wish in `wanted`.
    pub(super) fn surplus(&self, wanted: &[Wanted]) -> Vec<Wanted> {
        let mut keys = BTreeSet::new();
        let mut addresses = BTreeSet::new();
        for change in wanted {
            match change {
                Wanted::Frontend(key, _) => drop(keys.insert(*key)),
                Wanted::LocalEndpoint(address, _) => drop(addresses.insert(*address)),
            }
        }
        let frontends = self.frontends.keys().filter(|key| !keys.contains(*key));
        let hairpins = self.hairpin.iter().filter(|address| !addresses.contains(*address));
        frontends
            .map(|key| Wanted::Frontend(*key, None))
            .chain(hairpins.map(|address| Wanted::LocalEndpoint(*address, false)))
            .collect()
    }
}

impl Placed {
    fn new(wish: Wish, old: Option<&Self>) -> Self {
        let Wish { frontend, sources } = wish;
        let local = frontend.local.as_ref().map(Target::backends).unwrap_or_default();
        let cluster = place(old.map_or(&[], |old| &old.cluster), frontend.target.backends());
        let local = place(old.map_or(&[], |old| &old.local), local);
        let before = old.map(|old| &old.numbers).cloned().unwrap_or_default();
        let sticky = cluster.iter().chain(&local).filter(|_| frontend.affinity.is_some());
        Self { numbers: Numbers::of(&before, sticky), cluster, local, frontend, sources }
    }

    /// The elements, sorted.
    fn entries(&self, key: &FrontendKey) -> Vec<Entry> {
        let node_port = matches!(key.destination, Destination::NodePort(_));
        let inside = self.verdict(node_port);
        let mut entries = match &self.frontend.local {
            None => vec![Entry::Service(inside)],
            Some(local) => vec![
                Entry::Service(Verdict::Goto(Chain::Origin { node_port })),
                Entry::Inside(inside),
                Entry::Outside(self.outside(local, node_port)),
            ],
        };
        let slots = (0..).zip(&self.cluster).chain((LOCAL_SLOTS..).zip(&self.local));
        entries.extend(slots.flat_map(|(slot, backend)| self.numbers.place(slot, *backend)).flatten());
        if let Some(sources) = &self.sources {
            entries.push(Entry::Guarded);
            entries.extend(sources.iter().copied().map(Entry::Source));
        }
        entries.sort_unstable();
        // An endpoint may be in two slots.
        entries.dedup();
        entries
    }

    fn verdict(&self, node_port: bool) -> Verdict<Chain> {
        let hide = match self.frontend.masquerade {
            Masquerade::Outside => Hide::Outsiders,
            Masquerade::Always => Hide::Everybody,
        };
        self.balance(&self.frontend.target, self.cluster.len(), false, node_port, hide)
    }

    fn outside(&self, target: &Target, node_port: bool) -> Verdict<Chain> {
        self.balance(target, self.local.len(), true, node_port, Hide::Nobody)
    }

    fn balance(
        &self,
        target: &Target,
        endpoints: usize,
        local: bool,
        node_port: bool,
        hide: Hide,
    ) -> Verdict<Chain> {
        match target {
            Target::Reject => Verdict::Goto(Chain::Reject),
            Target::Drop => Verdict::Drop,
            Target::Balance(_) => Verdict::Goto(Chain::Balance(Class {
                endpoints: u32::try_from(endpoints).unwrap_or(LOCAL_SLOTS),
                local,
                node_port,
                hide,
                affinity: self.frontend.affinity,
            })),
        }
    }
}

/// Gives every endpoint a slot, moving as few as possible. More endpoints than there are slots are left out.
fn place(old: &[Backend], wanted: &[Backend]) -> Vec<Backend> {
    let wanted = wanted.get(..LOCAL_SLOTS as usize).unwrap_or(wanted);
    let mut slots: Vec<Option<Backend>> = vec![None; wanted.len()];
    let mut placed = BTreeSet::new();
    for (slot, backend) in slots.iter_mut().zip(old) {
        if wanted.binary_search(backend).is_ok() {
            placed.insert(*backend);
            *slot = Some(*backend);
        }
    }
    let mut rest = wanted.iter().filter(|backend| !placed.contains(*backend)).copied();
    slots.into_iter().filter_map(|slot| slot.or_else(|| rest.next())).collect()
}

impl Plan {
    fn removed(&mut self, map: &'static str) -> &mut Elements {
        self.removed.entry(map).or_default()
    }

    fn added(&mut self, map: &'static str) -> &mut Elements {
        self.added.entry(map).or_default()
    }

    /// Removals come first, as a key that gets other data is removed and added.
    fn write(mut self, layout: &Layout, writer: &mut Writer<'_>) -> Cost {
        self.write_chains(layout, writer);
        for (map, elements) in &self.removed {
            elements.write(Operation::DeleteElements, map, writer);
        }
        for (map, elements) in &self.added {
            elements.write(Operation::NewElements, map, writer);
        }
        self.given_up.iter().for_each(|class| writer.delete_chain(&class.to_string()));
        Cost {
            added: self.added.values().map(|elements| elements.count).sum(),
            removed: self.removed.values().map(|elements| elements.count).sum(),
        }
    }

    fn write_chains(&mut self, layout: &Layout, writer: &mut Writer<'_>) {
        for class in &self.classes {
            let name = class.to_string();
            writer.chain(&name, None);
            class.rules(layout).iter().for_each(|rule| writer.rule(&name, rule));
        }
        for ((map, target), number) in std::mem::take(&mut self.chains) {
            let target = match target {
                Verdict::Accept => Verdict::Accept,
                Verdict::Drop => Verdict::Drop,
                Verdict::Jump(chain) | Verdict::Goto(chain) => Verdict::Goto(chain.to_string()),
            };
            self.added(map).push(|out| encode_chain(number, Some(&target), out));
        }
    }
}
