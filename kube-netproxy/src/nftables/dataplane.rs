//! The dataplane over the kernel's packet filter.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use ipnet::IpNet;
use parking_lot::Mutex;

use super::conntrack::{Stale, Sweeper, forget};
use super::diff::{Cost, Table, Wanted, Wish};
use super::object::{POLICY_TABLE, SUBSYSTEM, TABLE};
use super::policy::PolicyTable;
use crate::netlink::{Batch, Monitor, Socket};
use crate::policy::PolicyRules;
use crate::{
    Applied, Change, Changes, Config, Dataplane, Error, Family, FrontendKey, Result, Ruleset, Version,
};

/// The nftables dataplane, in the network namespace of the thread that created it.
///
/// Needs `CAP_NET_ADMIN` in that namespace and a kernel of 5.13 or newer with `nf_tables` and its NAT, FIB, REJECT and NUMGEN
/// expressions. Rules stay in force when the value is dropped; [`Dataplane::cleanup`] removes them.
///
/// A table that is created with at least 4,096 Service ports is sized for four times as many ports and endpoints.
/// Beyond that it is rebuilt in one transaction: connections survive, but session affinity is reset. While anything
/// else on the host monitors nftables events, including another instance of this type, the kernel allocates a page of
/// memory for each element of a transaction.
#[derive(Debug)]
pub struct Nftables {
    inner: Arc<Mutex<Inner>>,
    monitor: Arc<Monitor>,
    /// By which the kernel names our changes.
    number: u32,
    services: Held,
    policies: Held,
    sweeper: Sweeper,
    /// Keeps applications in the order in which they were asked for.
    turn: tokio::sync::Mutex<()>,
}

/// Whether this value looks after some tables; others may do so with the others'.
#[derive(Debug, Default)]
struct Held {
    ours: AtomicBool,
    /// Somebody else changed them.
    disturbed: AtomicBool,
}

impl Held {
    /// Takes the tables over; whether they have been disturbed.
    fn take(&self) -> bool {
        self.ours.store(true, Ordering::Relaxed);
        self.disturbed.swap(false, Ordering::Relaxed)
    }
}

#[derive(Debug)]
struct Inner {
    socket: Socket,
    monitor: Arc<Monitor>,
    config: Config,
    state: State,
    /// For IPv4 and IPv6.
    policies: [PolicyTable; 2],
}

/// What the kernel holds, as far as is known.
#[derive(Debug)]
struct State {
    version: Option<Version>,
    /// For IPv4 and IPv6.
    tables: [Table; 2],
}

const FAMILIES: [Family; 2] = [Family::V4, Family::V6];

impl State {
    fn new(config: &Config) -> Self {
        Self { version: None, tables: FAMILIES.map(|family| Table::new(family, config)) }
    }
}

/// A part of a ruleset, taken out of it so that another thread can work on it.
#[derive(Debug)]
struct Job {
    version: Version,
    changes: Vec<Wanted>,
    /// The changes are the whole ruleset.
    complete: bool,
}

impl Nftables {
    /// Connects to nftables in the calling thread's network namespace, without changing any rules.
    ///
    /// # Errors
    /// [`Error::Invalid`] for the configuration, [`Error::Denied`] without permission, [`Error::Unsupported`] without
    /// kernel support.
    pub fn new(config: Config) -> Result<Self> {
        config.validate()?;
        let (socket, monitor) = (Socket::open()?, Arc::new(Monitor::open()?));
        let number = socket.number()?;
        let inner = Inner {
            socket,
            monitor: monitor.clone(),
            state: State::new(&config),
            config,
            policies: Default::default(),
        };
        Ok(Self {
            inner: Arc::new(Mutex::new(inner)),
            monitor,
            number,
            services: Held::default(),
            policies: Held::default(),
            sweeper: Sweeper::open()?,
            turn: tokio::sync::Mutex::new(()),
        })
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Inner) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let inner = self.inner.clone();
        let done = tokio::task::spawn_blocking(move || work(&mut inner.lock())).await;
        done.map_err(|_| Error::Stopped)?
    }
}

#[async_trait]
impl Dataplane for Nftables {
    async fn prepare(&self) -> Result<()> {
        let _turn = self.turn.lock().await;
        self.blocking(Inner::prepare).await
    }

    async fn guard(&self, ranges: &[IpNet]) -> Result<()> {
        let _turn = self.turn.lock().await;
        let mut inner = self.inner.lock();
        if inner.config.service_cidrs != ranges {
            inner.config.service_cidrs = ranges.to_vec();
            inner.forget();
        }
        Ok(())
    }

    async fn apply(&self, ruleset: &Ruleset) -> Result<Applied> {
        let _turn = self.turn.lock().await;
        if self.services.take() {
            self.inner.lock().forget();
        }
        let base = self.inner.lock().state.version;
        let job = Job::new(ruleset, base);
        let done = match self.blocking(move |inner| inner.run(job)).await {
            // Somebody else changed our table, say by flushing all tables, or it is full. Build it anew, at once.
            Err(Error::Refused { message, source }) if base.is_some() => {
                tracing::warn!(message, %source, "nftables tables are full or were modified externally, rebuilding them");
                let job = Job::new(ruleset, None);
                self.blocking(move |inner| inner.run(job)).await
            }
            done => done,
        };
        let (applied, stale) = done?;
        self.sweeper.take(stale);
        Ok(applied)
    }

    fn honours_sources(&self) -> bool {
        true
    }

    fn honours_egress_to_node(&self) -> bool {
        true
    }

    async fn apply_policies(&self, rules: &PolicyRules) -> Result<Applied> {
        let _turn = self.turn.lock().await;
        let disturbed = self.policies.take();
        let rules = rules.clone();
        self.blocking(move |inner| {
            if disturbed {
                inner.policies = Default::default();
            }
            match inner.apply_policies(&rules) {
                // Somebody else changed our tables, and the word of it is not here yet.
                Err(Error::Refused { .. }) if !disturbed => inner.apply_policies(&rules),
                done => done,
            }
        })
        .await
    }

    async fn disturbed(&self) {
        let held = [(&self.services, TABLE), (&self.policies, POLICY_TABLE)];
        let ours: Vec<_> = held.iter().filter(|(held, _)| held.ours.load(Ordering::Relaxed)).collect();
        let names: Vec<_> = ours.iter().map(|(_, name)| *name).collect();
        // Where nothing can be heard the next change finds out.
        if self.monitor.changed(self.number, &names).await.is_err() {
            std::future::pending::<()>().await;
        }
        ours.iter().for_each(|(held, _)| held.disturbed.store(true, Ordering::Relaxed));
    }

    async fn cleanup(&self) -> Result<()> {
        let _turn = self.turn.lock().await;
        self.blocking(Inner::cleanup).await
    }
}

impl Job {
    fn new(ruleset: &Ruleset, base: Option<Version>) -> Self {
        let version = ruleset.version();
        let (changes, complete) = match ruleset.changes_since(base) {
            Changes::These(these) => {
                (these.into_iter().map(|change| wanted(ruleset, change)).collect(), false)
            }
            Changes::All => {
                let frontends = ruleset.frontends().map(|(key, _)| wanted(ruleset, Change::Frontend(*key)));
                let endpoints =
                    ruleset.local_endpoints().map(|address| Wanted::LocalEndpoint(*address, true));
                (frontends.chain(endpoints).collect(), true)
            }
        };
        Self { version, changes, complete }
    }
}

fn wanted(ruleset: &Ruleset, change: Change) -> Wanted {
    match change {
        Change::Frontend(key) => Wanted::Frontend(key, wish(ruleset, &key)),
        Change::LocalEndpoint(address) => Wanted::LocalEndpoint(address, ruleset.is_local_endpoint(&address)),
    }
}

fn wish(ruleset: &Ruleset, key: &FrontendKey) -> Option<Wish> {
    let open = || ruleset.frontend(key).map(|frontend| Wish { frontend: frontend.clone(), sources: None });
    let guarded = ruleset.guarded(key).cloned();
    guarded.map(|guarded| Wish { frontend: guarded.frontend, sources: Some(guarded.sources) }).or_else(open)
}

/// Changes from which on nobody should be told of each.
const MANY: usize = 256;

impl Inner {
    /// Nothing is known of the kernel's tables any more.
    fn forget(&mut self) {
        self.state = State::new(&self.config);
    }

    fn run(&mut self, job: Job) -> Result<(Applied, Stale)> {
        self.monitor.listen(!job.complete && job.changes.len() < MANY);
        let done = self.change(job);
        self.monitor.listen(true);
        done
    }

    /// What it cost, and connections that still have to be looked for.
    fn change(&mut self, mut job: Job) -> Result<(Applied, Stale)> {
        let rebuilt = self.state.version.is_none();
        let mut batch = Batch::transaction(SUBSYSTEM);
        let empty = batch.count();
        // Another family's table is touched only when it is needed: a kernel may lack IPv6.
        let (mut cost, mut stale) = (Cost::default(), Stale::default());
        for (family, table) in FAMILIES.into_iter().zip(&mut self.state.tables) {
            let mut changes: Vec<_> =
                job.changes.extract_if(.., |change| change.family() == family).collect();
            if job.complete {
                let surplus = table.surplus(&changes);
                changes.extend(surplus);
            }
            stale.note(&changes, Some(&*table).filter(|_| !rebuilt));
            let more = table.change(&changes, &mut batch);
            cost.added += more.added;
            cost.removed += more.removed;
        }
        // Until the kernel says yes nothing is known; a panic or an error in between leads to a rebuild.
        let version = job.version;
        self.state.version = None;
        if batch.count() > empty
            && let Err(error) = self.socket.execute(batch)
        {
            self.forget();
            return Err(error);
        }
        if rebuilt {
            self.remove_leftovers()?;
        }
        self.state.version = Some(version);
        forget(&mut self.socket, &mut stale);
        Ok((Applied { rebuilt, added: cost.added, removed: cost.removed }, stale))
    }

    fn apply_policies(&mut self, rules: &PolicyRules) -> Result<Applied> {
        let mut batch = Batch::transaction(SUBSYSTEM);
        let (empty, mut applied) = (batch.count(), Applied::default());
        // Until the kernel says yes nothing is known; a panic or an error in between leads to new tables.
        let mut tables = std::mem::take(&mut self.policies);
        for (family, table) in FAMILIES.into_iter().zip(&mut tables) {
            applied.rebuilt |= !table.is_known();
            let cost = table.change(rules, family, &mut batch);
            applied.added += cost.added;
            applied.removed += cost.removed;
        }
        if batch.count() > empty {
            self.monitor.listen(applied.added + applied.removed < MANY);
            let done = self.socket.execute(batch);
            self.monitor.listen(true);
            done?;
        }
        self.policies = tables;
        Ok(applied)
    }

    /// Makes the tables that hold back stray traffic. One that is there already serves, and stays as it is.
    fn prepare(&mut self) -> Result<()> {
        if self.state.version.is_some() {
            return Ok(());
        }
        for (family, place) in FAMILIES.into_iter().zip(&mut self.state.tables) {
            let (mut table, mut batch) = (Table::new(family, &self.config), Batch::transaction(SUBSYSTEM));
            if !table.begin(&mut batch) {
                continue;
            }
            match self.socket.execute(batch) {
                Err(Error::Refused { source, .. }) if source.kind() == ErrorKind::AlreadyExists => {}
                done => {
                    done?;
                    *place = table;
                }
            }
        }
        Ok(())
    }

    /// A table that is not needed may still be there from an earlier process.
    fn remove_leftovers(&mut self) -> Result<()> {
        for (at, family) in FAMILIES.into_iter().enumerate() {
            if self.state.tables.get(at).is_some_and(|table| !table.exists()) {
                self.destroy(family, Table::destroy)?;
            }
        }
        Ok(())
    }

    fn cleanup(&mut self) -> Result<()> {
        self.forget();
        self.policies = Default::default();
        FAMILIES.into_iter().try_for_each(|family| {
            self.destroy(family, Table::destroy)?;
            self.destroy(family, PolicyTable::destroy)
        })
    }

    fn destroy(&mut self, family: Family, write: fn(Family, &mut Batch)) -> Result<()> {
        let mut batch = Batch::transaction(SUBSYSTEM);
        write(family, &mut batch);
        match self.socket.execute(batch) {
            // Without IPv6 in the kernel there cannot be anything to remove.
            Err(Error::Refused { .. }) if family == Family::V6 => Ok(()),
            done => done,
        }
    }
}
