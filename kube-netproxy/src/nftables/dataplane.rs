//! The `Dataplane` and `PolicyDataplane` implementations for nftables.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use ipnet::IpNet;
use kube_netproxy_netlink::message::{Ack, NetlinkBatch};
use kube_netproxy_netlink::table::SUBSYSTEM;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::conntrack::{ConntrackSweeper, StaleConntrackEntries, delete_with_filters};
use super::diff::{DesiredFrontend, ElementChangeCount, ServiceTable, ServiceTableChange};
use super::ingress_proxy::HostNetwork;
use super::object::{POLICY_TABLE, TABLE};
use super::per_family::PerFamily;
use super::policy::PolicyTable;
use super::worker::WorkerThread;
use crate::cidrs::subtract_cidrs;
use crate::dataplane::PolicyDataplane;
use crate::netlink::{NetfilterSocket, NftablesMonitor, ethernet_subnets};
use crate::ruleset::PolicyRules;
use crate::{Config, Dataplane, Error, Family, FrontendKey, Result, Ruleset, SyncStats, Version};

/// The approximate size of an element in a transaction. The Services of one namespace may fill half of a transaction.
const ELEMENT_BYTES: usize = 48;
/// The approximate size of a policy's rule in a transaction.
const RULE_BYTES: usize = 512;
/// Number of changes from which a transaction is applied with the event monitor unsubscribed.
const MONITOR_PAUSE_THRESHOLD: usize = 256;
const FAMILIES: [Family; 2] = [Family::V4, Family::V6];

/// The nftables dataplane, in the network namespace of the thread that created it.
///
/// Needs `CAP_NET_ADMIN` in that namespace and a kernel of 5.13 or newer with `nf_tables` and its NAT, FIB, REJECT and NUMGEN
/// expressions. Rules stay in force when the value is dropped; [`Dataplane::cleanup`] removes them, those of
/// NetworkPolicies too. Where a Service CIDR overlaps a subnet that an Ethernet interface has at creation, unallocated
/// addresses in that subnet stay reachable.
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
    modified: watch::Sender<bool>,
}

impl TableOwnership {
    fn mark_modified(&self) {
        if self.is_managed() {
            self.modified.send_replace(true);
        }
    }

    fn is_managed(&self) -> bool {
        self.managed.load(Ordering::Relaxed)
    }

    /// Marks the tables as managed, and returns and clears the flag for external modification.
    fn claim(&self) -> bool {
        self.managed.store(true, Ordering::Relaxed);
        self.modified.send_replace(false)
    }
}

#[derive(Debug)]
struct NftablesState {
    socket: NetfilterSocket,
    monitor: Arc<NftablesMonitor>,
    /// Its `service_cidrs` are the requested ones, without the host's subnets.
    config: Config,
    requested_service_cidrs: Vec<IpNet>,
    state: CachedServiceTables,
    policies: PerFamily<PolicyTable>,
    host: HostNetwork,
}

/// The last known state of the Service tables in the kernel.
#[derive(Debug)]
struct CachedServiceTables {
    version: Option<Version>,
    tables: PerFamily<ServiceTable>,
}

impl CachedServiceTables {
    fn new(config: &Config) -> Self {
        Self { version: None, tables: PerFamily::from_fn(|family| ServiceTable::new(family, config)) }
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
        // The Service CIDRs come with the ruleset.
        let config = Config { service_cidrs: Vec::new(), ..config };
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
            requested_service_cidrs: Vec::new(),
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

    /// Waits until the tables of `owner` are modified externally. A proxy and an enforcer may share this value, and
    /// the one that reads an event tells the other.
    async fn wait_for_modification(&self, owner: &TableOwnership) {
        let mut modified = owner.modified.subscribe();
        tokio::select! {
            _ = modified.wait_for(|modified| *modified) => {}
            // If nftables events are unavailable, the next sync detects an external change to the tables instead.
            Ok(()) = self.monitor.changed(self.port_id, |table| self.manages(table)) => {
                self.services.mark_modified();
                self.policies.mark_modified();
            }
        }
    }

    fn manages(&self, table: &str) -> bool {
        match table {
            TABLE => self.services.is_managed(),
            POLICY_TABLE => self.policies.is_managed(),
            _ => false,
        }
    }
}

#[async_trait]
impl Dataplane for Nftables {
    async fn apply(&self, ruleset: &Ruleset) -> Result<SyncStats> {
        let _sync_guard = self.sync_lock.lock().await;
        if self.services.claim() {
            self.inner.lock().invalidate();
        }
        self.inner.lock().set_service_cidrs(ruleset.service_cidrs());

        let base = self.inner.lock().state.version;
        let job = RulesetSyncJob::new(ruleset, base);
        let result = match self.blocking(move |inner| inner.run(job)).await {
            // The table is full or was modified externally, for example by `nft flush ruleset`. Rebuild it
            // immediately.
            Err(Error::Refused { message, source }) if base.is_some() => {
                tracing::warn!(
                    message_index = message,
                    error = %source,
                    "nftables tables are full or were modified externally, rebuilding them"
                );
                let job = RulesetSyncJob::new(ruleset, None);
                self.blocking(move |inner| inner.run(job)).await
            }
            result => result,
        };

        let (applied, stale) = result?;
        self.sweeper.schedule(stale);
        Ok(applied)
    }

    async fn cleanup(&self) -> Result<()> {
        let _sync_guard = self.sync_lock.lock().await;
        self.blocking(NftablesState::cleanup).await
    }

    async fn modified(&self) {
        self.wait_for_modification(&self.services).await;
    }

    async fn prepare(&self, service_cidrs: &[IpNet]) -> Result<()> {
        let _sync_guard = self.sync_lock.lock().await;
        self.inner.lock().set_service_cidrs(service_cidrs);
        self.blocking(NftablesState::prepare).await
    }

    fn max_namespace_entries(&self) -> usize {
        self.max_transaction_bytes / (2 * ELEMENT_BYTES)
    }

    fn policies(self: Arc<Self>) -> Option<Arc<dyn PolicyDataplane>> {
        Some(self)
    }
}

#[async_trait]
impl PolicyDataplane for Nftables {
    async fn apply_policies(&self, rules: &PolicyRules) -> Result<SyncStats> {
        let _sync_guard = self.sync_lock.lock().await;
        let is_modified = self.policies.claim();
        let rules = rules.clone();
        self.blocking(move |inner| {
            if is_modified {
                inner.policies = Default::default();
            }
            match inner.apply_policies(&rules) {
                // The kernel rejected the transaction, so the tables were modified externally and the
                // nftables event has not arrived yet.
                Err(Error::Refused { .. }) if !is_modified => inner.apply_policies(&rules),
                result => result,
            }
        })
        .await
    }

    async fn policies_modified(&self) {
        self.wait_for_modification(&self.policies).await;
    }

    fn max_namespace_rules(&self) -> usize {
        self.max_transaction_bytes / RULE_BYTES
    }
}

impl RulesetSyncJob {
    fn new(ruleset: &Ruleset, base: Option<Version>) -> Self {
        let (keys, addresses, is_full) =
            match (ruleset.changed_frontends(base), ruleset.changed_local_endpoints(base)) {
                (Some(keys), Some(addresses)) => (keys, addresses, false),
                // The ruleset's journal does not reach back to `base`.
                _ => {
                    let keys = ruleset.frontends().map(|(key, _)| *key).collect();
                    (keys, ruleset.local_endpoints().copied().collect(), true)
                }
            };

        let frontends =
            keys.iter().map(|key| ServiceTableChange::Frontend(*key, desired_frontend(ruleset, key)));
        let endpoints =
            addresses.iter().map(|ip| ServiceTableChange::LocalEndpoint(*ip, ruleset.is_local_endpoint(ip)));
        Self { version: ruleset.version(), changes: frontends.chain(endpoints).collect(), is_full }
    }
}

fn desired_frontend(ruleset: &Ruleset, key: &FrontendKey) -> Option<DesiredFrontend> {
    if let Some(guarded) = ruleset.source_range_filter(key).cloned() {
        return Some(DesiredFrontend { frontend: guarded.frontend, sources: Some(guarded.sources) });
    }
    let frontend = ruleset.frontend(key)?.clone();
    Some(DesiredFrontend { frontend, sources: None })
}

impl NftablesState {
    /// Discards the cached state of the Service tables, which forces a rebuild.
    fn invalidate(&mut self) {
        self.state = CachedServiceTables::new(&self.config);
    }

    /// The static rules contain the Service CIDRs, so a change forces a rebuild.
    fn set_service_cidrs(&mut self, cidrs: &[IpNet]) {
        if self.requested_service_cidrs != cidrs {
            self.requested_service_cidrs = cidrs.to_vec();
            self.config.service_cidrs = subtract_cidrs(cidrs.iter().copied(), &self.host.subnets);
            self.invalidate();
        }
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
        for (family, table) in self.state.tables.iter_mut() {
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
        for (family, table) in tables.iter_mut() {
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
        for (family, cached) in self.state.tables.iter_mut() {
            let mut table = ServiceTable::new(family, &self.config);
            let mut batch = NetlinkBatch::transaction(SUBSYSTEM, Ack::Last);
            if !table.create_empty(&mut batch) {
                continue;
            }
            match self.socket.execute(batch) {
                Err(Error::Refused { source, .. }) if source.kind() == ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error),
                Ok(()) => *cached = table,
            }
        }
        Ok(())
    }

    /// Deletes unneeded tables that an earlier process may have left behind.
    fn remove_leftovers(&mut self) -> Result<()> {
        for family in FAMILIES {
            if !self.state.tables.get(family).exists() {
                self.destroy(family, ServiceTable::destroy)?;
            }
        }
        Ok(())
    }

    fn cleanup(&mut self) -> Result<()> {
        self.invalidate();
        self.policies = Default::default();
        for family in FAMILIES {
            self.destroy(family, ServiceTable::destroy)?;
            self.destroy(family, PolicyTable::destroy)?;
        }
        Ok(())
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
