//! The `Dataplane` implementation for nftables.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use ipnet::IpNet;
use kube_netproxy_netlink::message::{Ack, NetlinkBatch};
use kube_netproxy_netlink::table::SUBSYSTEM;
use parking_lot::Mutex;

use super::conntrack::{ConntrackSweeper, StaleConntrackEntries, delete_with_filters};
use super::diff::{DesiredFrontend, ElementChangeCount, ServiceTable, ServiceTableChange};
use super::ingress_proxy::HostNetwork;
use super::object::{POLICY_TABLE, TABLE};
use super::policy::PolicyTable;
use super::worker::WorkerThread;
use crate::netlink::{NetfilterSocket, NftablesMonitor, ethernet_subnets};
use crate::ruleset::PolicyRules;
use crate::{
    Change, Changes, Config, Dataplane, Error, Family, FrontendKey, Result, Ruleset, SyncStats, Version,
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
    inner: Arc<Mutex<NftablesState>>,
    monitor: Arc<NftablesMonitor>,
    /// The netlink port ID that identifies this dataplane's own changes in nftables events.
    port_id: u32,
    services: TableOwnership,
    policies: TableOwnership,
    sweeper: ConntrackSweeper,
    worker: WorkerThread,
    max_transaction_bytes: usize,
    /// Serializes syncs in the order in which they were requested.
    sync_lock: tokio::sync::Mutex<()>,
}

/// Tracks whether this instance manages the Service or policy tables. Another instance may manage the other kind.
#[derive(Debug, Default)]
struct TableOwnership {
    managed: AtomicBool,
    /// Whether another process modified the tables.
    modified: AtomicBool,
}

impl TableOwnership {
    /// Marks the tables as managed, and returns and clears the flag for external modification.
    fn claim(&self) -> bool {
        self.managed.store(true, Ordering::Relaxed);
        self.modified.swap(false, Ordering::Relaxed)
    }
}

#[derive(Debug)]
struct NftablesState {
    socket: NetfilterSocket,
    monitor: Arc<NftablesMonitor>,
    config: Config,
    state: CachedServiceTables,
    /// The network policy tables for IPv4 and IPv6.
    policies: [PolicyTable; 2],
    host: HostNetwork,
}

/// The last known state of the Service tables in the kernel.
#[derive(Debug)]
struct CachedServiceTables {
    version: Option<Version>,
    /// The Service tables for IPv4 and IPv6.
    tables: [ServiceTable; 2],
}

/// The approximate sizes of an element and of a policy's rule in a transaction. The Services of one namespace may fill
/// half of it.
const ELEMENT_BYTES: usize = 48;
const RULE_BYTES: usize = 512;

const FAMILIES: [Family; 2] = [Family::V4, Family::V6];

impl CachedServiceTables {
    fn new(config: &Config) -> Self {
        Self { version: None, tables: FAMILIES.map(|family| ServiceTable::new(family, config)) }
    }
}

/// Changes copied out of a ruleset, so that a blocking thread can apply them.
#[derive(Debug)]
struct RulesetSyncJob {
    version: Version,
    changes: Vec<ServiceTableChange>,
    /// Whether the changes describe the whole ruleset (a full sync).
    is_full: bool,
}

impl Nftables {
    /// Connects to nftables in the calling thread's network namespace, without changing any rules.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] for an invalid configuration, [`Error::Denied`] without permission, and
    /// [`Error::Unsupported`] without kernel support.
    pub fn new(config: Config) -> Result<Self> {
        config.validate()?;
        let socket = NetfilterSocket::open()?;
        let monitor = Arc::new(NftablesMonitor::open()?);
        let port_id = socket.port_id()?;
        let max_transaction_bytes = socket.max_batch_bytes();

        // The subnets are read now, since later calls may run in another network namespace.
        let subnets = ethernet_subnets().map_err(Error::io("list the network interfaces"))?;
        let subnets = subnets.iter().map(|subnet| subnet.network).collect();

        let inner = NftablesState {
            socket,
            monitor: monitor.clone(),
            state: CachedServiceTables::new(&config),
            config,
            policies: Default::default(),
            host: HostNetwork { subnets, may_set_ttl: true },
        };
        Ok(Self {
            inner: Arc::new(Mutex::new(inner)),
            monitor,
            port_id,
            services: TableOwnership::default(),
            policies: TableOwnership::default(),
            sweeper: ConntrackSweeper::open()?,
            worker: WorkerThread::default(),
            max_transaction_bytes,
            sync_lock: tokio::sync::Mutex::new(()),
        })
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut NftablesState) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let inner = self.inner.clone();
        self.worker.run(move || work(&mut inner.lock())).await.ok_or(Error::Stopped)?
    }
}

#[async_trait]
impl Dataplane for Nftables {
    async fn prepare(&self) -> Result<()> {
        let _sync_guard = self.sync_lock.lock().await;
        self.blocking(NftablesState::prepare).await
    }

    async fn guard(&self, ranges: &[IpNet]) -> Result<()> {
        let _sync_guard = self.sync_lock.lock().await;
        let mut inner = self.inner.lock();
        if inner.config.service_cidrs != ranges {
            inner.config.service_cidrs = ranges.to_vec();
            inner.invalidate();
        }
        Ok(())
    }

    async fn apply(&self, ruleset: &Ruleset) -> Result<SyncStats> {
        let _sync_guard = self.sync_lock.lock().await;
        if self.services.claim() {
            self.inner.lock().invalidate();
        }
        let base = self.inner.lock().state.version;
        let job = RulesetSyncJob::new(ruleset, base);
        let result = match self.blocking(move |inner| inner.run(job)).await {
            // The table is full or was modified externally, for example by `nft flush ruleset`. Rebuild it
            // immediately.
            Err(Error::Refused { message, source }) if base.is_some() => {
                tracing::warn!(error = message, %source, "nftables tables are full or were modified externally, rebuilding them");
                let job = RulesetSyncJob::new(ruleset, None);
                self.blocking(move |inner| inner.run(job)).await
            }
            result => result,
        };
        let (applied, stale) = result?;
        self.sweeper.schedule(stale);
        Ok(applied)
    }

    fn honours_sources(&self) -> bool {
        true
    }

    fn honours_egress_to_node(&self) -> bool {
        true
    }

    fn honours_ingress_proxy(&self) -> bool {
        true
    }

    fn max_namespace_entries(&self) -> usize {
        self.max_transaction_bytes / (2 * ELEMENT_BYTES)
    }

    fn max_namespace_rules(&self) -> usize {
        self.max_transaction_bytes / RULE_BYTES
    }

    async fn apply_policies(&self, rules: &PolicyRules) -> Result<SyncStats> {
        let _sync_guard = self.sync_lock.lock().await;
        let disturbed = self.policies.claim();
        let rules = rules.clone();
        self.blocking(move |inner| {
            if disturbed {
                inner.policies = Default::default();
            }
            match inner.apply_policies(&rules) {
                // The kernel rejected the transaction, so the tables were modified externally and the
                // nftables event has not arrived yet.
                Err(Error::Refused { .. }) if !disturbed => inner.apply_policies(&rules),
                result => result,
            }
        })
        .await
    }

    async fn disturbed(&self) {
        let ownership = [(&self.services, TABLE), (&self.policies, POLICY_TABLE)];
        let managed: Vec<_> =
            ownership.iter().filter(|(ownership, _)| ownership.managed.load(Ordering::Relaxed)).collect();
        let names: Vec<_> = managed.iter().map(|(_, name)| *name).collect();
        // If nftables events are unavailable, the next sync detects an external change to the tables instead.
        if self.monitor.changed(self.port_id, &names).await.is_err() {
            std::future::pending::<()>().await;
        }
        managed.iter().for_each(|(ownership, _)| ownership.modified.store(true, Ordering::Relaxed));
    }

    async fn cleanup(&self) -> Result<()> {
        let _sync_guard = self.sync_lock.lock().await;
        self.blocking(NftablesState::cleanup).await
    }
}

impl RulesetSyncJob {
    fn new(ruleset: &Ruleset, base: Option<Version>) -> Self {
        let version = ruleset.version();
        let (changes, complete) = match ruleset.changes_since(base) {
            Changes::These(these) => {
                (these.into_iter().map(|change| desired_change(ruleset, change)).collect(), false)
            }
            Changes::All => {
                let frontends =
                    ruleset.frontends().map(|(key, _)| desired_change(ruleset, Change::Frontend(*key)));
                let endpoints = ruleset
                    .local_endpoints()
                    .map(|address| ServiceTableChange::LocalEndpoint(*address, true));
                (frontends.chain(endpoints).collect(), true)
            }
        };
        Self { version, changes, is_full: complete }
    }
}

fn desired_change(ruleset: &Ruleset, change: Change) -> ServiceTableChange {
    match change {
        Change::Frontend(key) => ServiceTableChange::Frontend(key, desired_frontend(ruleset, &key)),
        Change::LocalEndpoint(address) => {
            ServiceTableChange::LocalEndpoint(address, ruleset.is_local_endpoint(&address))
        }
    }
}

fn desired_frontend(ruleset: &Ruleset, key: &FrontendKey) -> Option<DesiredFrontend> {
    let open = || {
        ruleset.frontend(key).map(|frontend| DesiredFrontend { frontend: frontend.clone(), sources: None })
    };
    let guarded = ruleset.guarded(key).cloned();
    guarded
        .map(|guarded| DesiredFrontend { frontend: guarded.frontend, sources: Some(guarded.sources) })
        .or_else(open)
}

/// Number of changes from which a transaction is applied with the event monitor unsubscribed.
const MONITOR_PAUSE_THRESHOLD: usize = 256;

impl NftablesState {
    /// Discards the cached state of the Service tables, which forces a rebuild.
    fn invalidate(&mut self) {
        self.state = CachedServiceTables::new(&self.config);
    }

    fn run(&mut self, job: RulesetSyncJob) -> Result<(SyncStats, StaleConntrackEntries)> {
        self.monitor.set_subscribed(!job.is_full && job.changes.len() < MONITOR_PAUSE_THRESHOLD);
        let result = self.apply_changes(job);
        self.monitor.set_subscribed(true);
        result
    }

    /// Applies ruleset changes in one transaction. Returns the sync statistics and the stale conntrack
    /// entries that remain to be deleted in the background.
    fn apply_changes(&mut self, mut job: RulesetSyncJob) -> Result<(SyncStats, StaleConntrackEntries)> {
        let rebuilt = self.state.version.is_none();
        let mut batch = NetlinkBatch::transaction(SUBSYSTEM, Ack::Last);
        let empty = batch.count();
        // An IP family's table is touched only when needed, because the kernel may lack IPv6.
        let mut cost = ElementChangeCount::default();
        let mut stale = StaleConntrackEntries::default();
        for (family, table) in FAMILIES.into_iter().zip(&mut self.state.tables) {
            let mut changes: Vec<_> =
                job.changes.extract_if(.., |change| change.family() == family).collect();
            if job.is_full {
                let surplus = table.stale_entries(&changes);
                changes.extend(surplus);
            }
            let previous = if rebuilt { None } else { Some(&*table) };
            stale.record(&changes, previous);
            let more = table.write_changes(&changes, &mut batch);
            cost.added += more.added;
            cost.removed += more.removed;
        }
        // The tables' contents are unknown until the kernel commits the transaction, so a panic or an error
        // in between causes a rebuild.
        let version = job.version;
        self.state.version = None;
        if batch.count() > empty
            && let Err(error) = self.socket.execute(batch)
        {
            self.invalidate();
            return Err(error);
        }
        if rebuilt {
            self.remove_leftovers()?;
        }
        self.state.version = Some(version);
        delete_with_filters(&mut self.socket, &mut stale);
        Ok((SyncStats { rebuilt, added: cost.added, removed: cost.removed }, stale))
    }

    fn apply_policies(&mut self, rules: &PolicyRules) -> Result<SyncStats> {
        let mut batch = NetlinkBatch::transaction(SUBSYSTEM, Ack::Last);
        let empty = batch.count();
        let mut applied = SyncStats::default();
        // The policy tables' contents are unknown until the kernel commits the transaction, so after a panic
        // or an error in between they are recreated.
        let mut tables = std::mem::take(&mut self.policies);
        for (family, table) in FAMILIES.into_iter().zip(&mut tables) {
            applied.rebuilt |= !table.is_known();
            let cost = table.write_changes(rules, &self.host, family, &mut batch);
            applied.added += cost.added;
            applied.removed += cost.removed;
        }
        if batch.count() > empty {
            self.monitor.set_subscribed(applied.added + applied.removed < MONITOR_PAUSE_THRESHOLD);
            let result = self.socket.execute(batch);
            self.monitor.set_subscribed(true);
            if self.host.may_set_ttl && matches!(result, Err(Error::Denied { .. })) {
                tracing::debug!("the kernel has refused the policy rules, retrying without setting the TTL");
                self.host.may_set_ttl = false;
                return self.apply_policies(rules);
            }
            result?;
        }
        self.policies = tables;
        Ok(applied)
    }

    /// Creates the tables that block traffic to cluster IPs before the first sync. An existing table is still
    /// serving and is left unchanged.
    fn prepare(&mut self) -> Result<()> {
        if self.state.version.is_some() {
            return Ok(());
        }
        for (family, cached) in FAMILIES.into_iter().zip(&mut self.state.tables) {
            let mut table = ServiceTable::new(family, &self.config);
            let mut batch = NetlinkBatch::transaction(SUBSYSTEM, Ack::Last);
            if !table.create_empty(&mut batch) {
                continue;
            }
            match self.socket.execute(batch) {
                Err(Error::Refused { source, .. }) if source.kind() == ErrorKind::AlreadyExists => {}
                result => {
                    result?;
                    *cached = table;
                }
            }
        }
        Ok(())
    }

    /// Deletes unneeded tables that an earlier process may have left behind.
    fn remove_leftovers(&mut self) -> Result<()> {
        for (at, family) in FAMILIES.into_iter().enumerate() {
            if self.state.tables.get(at).is_some_and(|table| !table.exists()) {
                self.destroy(family, ServiceTable::destroy)?;
            }
        }
        Ok(())
    }

    fn cleanup(&mut self) -> Result<()> {
        self.invalidate();
        self.policies = Default::default();
        FAMILIES.into_iter().try_for_each(|family| {
            self.destroy(family, ServiceTable::destroy)?;
            self.destroy(family, PolicyTable::destroy)
        })
    }

    fn destroy(&mut self, family: Family, write: fn(Family, &mut NetlinkBatch)) -> Result<()> {
        let mut batch = NetlinkBatch::transaction(SUBSYSTEM, Ack::Last);
        write(family, &mut batch);
        match self.socket.execute(batch) {
            // A kernel without IPv6 has no IPv6 table to delete.
            Err(Error::Refused { .. }) if family == Family::V6 => Ok(()),
            result => result,
        }
    }
}
