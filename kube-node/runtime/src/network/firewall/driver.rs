//! Reconciles the host's firewalls, and the table that marks packets for them.

use std::sync::Arc;

use ipnet::IpNet;
use kube::Client;
use kube_ctrl_informer::outage::{self, Outage};
use kube_node_seam::{Error, Result};
use tokio::sync::{Mutex, watch};

use super::detect::{self, DetectedFirewalls};
use super::firewalld::{self, ZoneRules};
use super::iptables::{self, Iptables};
use super::table::{DesiredTable, MarkTable};
use super::watcher::DeclarationWatcher;
use super::{FirewallConfig, FirewallState};
use crate::network::nft::TableRules;

/// The operation to perform on a host firewall.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FirewallAction {
    Open,
    Inspect,
    Close,
}

/// The host firewalls in this process's network namespace. Requires `CAP_NET_ADMIN` and each firewall's CLI
/// on `PATH`.
///
/// # Example
/// ```no_run
/// use kube_node_runtime::network::firewall::Firewall;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let firewall = Firewall::new("kube").with_pod_cidrs(vec!["10.244.0.0/16".parse()?]);
/// for state in firewall.open().await? {
///     println!("{state}");
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Firewall {
    config: FirewallConfig,
    cache: Mutex<Cache>,
    table: Arc<parking_lot::Mutex<MarkTable>>,
    /// Whether any firewall drops by default, so that the table exists.
    has_table: watch::Sender<bool>,
}

/// The results that take commands to find out.
#[derive(Debug, Default)]
struct Cache {
    /// The last sync, unless it has left work for the next one.
    last_sync: Option<LastSync>,
    /// The traffic that firewalld's zones allow, or `None` if the table has nothing to restrict.
    zones: Option<ZoneRules>,
    /// The rules that firewalld had when `zones` was read.
    firewalld_rules: Option<TableRules>,
}

/// Whether the cached zones match firewalld's rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Freshness {
    Current,
    /// Reading the zones has failed or was put off, so the next sync must not be skipped.
    Stale,
}

#[derive(Debug)]
struct LastSync {
    generation: u32,
    action: FirewallAction,
    states: Vec<FirewallState>,
}

/// The host's firewalls at one moment.
struct Observed {
    iptables: Vec<Iptables>,
    nftables: DetectedFirewalls,
}

impl Firewall {
    /// Creates a manager for the interfaces whose names start with `prefix`, which is `kube` for the built-in
    /// network.
    pub fn new(prefix: impl Into<String>) -> Self {
        Self::with_config(FirewallConfig::new(prefix))
    }

    /// Creates a manager that changes nothing until it is called.
    #[must_use]
    pub fn with_config(config: FirewallConfig) -> Self {
        Self { config, cache: Mutex::default(), table: Arc::default(), has_table: watch::Sender::default() }
    }

    /// Sets [`FirewallConfig::pod_cidrs`].
    #[must_use]
    pub fn with_pod_cidrs(mut self, pods: Vec<IpNet>) -> Self {
        self.config.pod_cidrs = pods;
        self
    }

    /// Adds any missing rules that allow the cluster's traffic, and returns the resulting state of each firewall
    /// that drops by default.
    ///
    /// # Errors
    /// Fails if nftables cannot be read, or rejects the table. A firewall that rejects the change is reported as
    /// [`FirewallState::Blocked`].
    pub async fn open(&self) -> Result<Vec<FirewallState>> {
        self.sync(FirewallAction::Open).await
    }

    /// Maintains the table as [`open`](Self::open) does, but leaves the firewalls' rules to the administrator.
    ///
    /// # Errors
    /// Fails if nftables cannot be read, or rejects the table.
    pub async fn mark_packets(&self) -> Result<Vec<FirewallState>> {
        self.sync(FirewallAction::Inspect).await
    }

    /// Keeps the table's nodes and host ports up to date, and watches nothing while there is no table. The client
    /// must be able to list and watch Nodes, EndpointSlices, ServiceCIDRs and the node's pods.
    pub async fn watch(&self, client: &Client, node_name: &str) -> ! {
        let mut has_table = self.has_table.subscribe();
        loop {
            let is_needed = *has_table.borrow_and_update();
            tokio::select! {
                _ = has_table.changed() => {}
                never = self.follow_declarations(client, node_name), if is_needed => never,
            }
        }
    }

    /// Reports the state of each firewall without changing anything.
    ///
    /// # Errors
    /// Fails if nftables cannot be read.
    pub async fn inspect(&self) -> Result<Vec<FirewallState>> {
        Ok(Observed::read(&self.config).await?.reconcile(&self.config, FirewallAction::Inspect).await)
    }

    /// Removes the rules from the firewalls, including those added by an earlier process, and keeps the table.
    ///
    /// # Errors
    /// Fails if nftables cannot be read or a rule cannot be removed.
    pub async fn remove_rules(&self) -> Result<()> {
        self.cache.lock().await.last_sync = None;
        let config = FirewallConfig { ipv6: true, ..self.config.clone() };
        let states = Observed::read(&config).await?.reconcile(&config, FirewallAction::Close).await;

        let Some((firewall, cause)) = states.iter().find_map(FirewallState::failure) else { return Ok(()) };
        Err(Error::Failed(format!("remove the pod network's rules from {firewall}: {cause}")))
    }

    /// Removes the rules and the table, including those added by an earlier process.
    ///
    /// # Errors
    /// Fails if nftables cannot be read or a rule cannot be removed.
    pub async fn cleanup(&self) -> Result<()> {
        self.remove_rules().await?;
        self.set_table(None).await
    }

    async fn sync(&self, action: FirewallAction) -> Result<Vec<FirewallState>> {
        let mut cache = self.cache.lock().await;
        let generation = detect::generation()?;
        // Legacy iptables has no ruleset generation counter, so the cached firewall state cannot be used with it.
        if let Some(last) = &cache.last_sync
            && last.generation == generation
            && last.action == action
            && !self.config.families().any(iptables::has_legacy)
        {
            self.on_table(MarkTable::repair).await?;
            return Ok(last.states.clone());
        }

        // The table comes first, since the rules accept nothing without it, and firewalld's too much.
        let observed = Observed::read(&self.config).await?;
        let zones = self.refresh_zones(&mut cache, &observed, action).await;
        let desired = DesiredTable { config: self.config.clone(), zones: cache.zones.clone() };
        self.set_table(if observed.can_drop() { Some(desired) } else { None }).await?;

        // After a failure the next call tries again, even if the ruleset has not changed.
        let states = observed.reconcile(&self.config, action).await;
        let is_complete = zones == Freshness::Current && states.iter().all(|state| state.failure().is_none());
        cache.last_sync =
            if is_complete { Some(LastSync { generation, action, states: states.clone() }) } else { None };
        Ok(states)
    }

    /// Reads firewalld's zones into the cache again if its rules have changed.
    async fn refresh_zones(
        &self,
        cache: &mut Cache,
        observed: &Observed,
        action: FirewallAction,
    ) -> Freshness {
        // The zones matter only while firewalld trusts the pods' interfaces, or is about to.
        let has_pods = observed.firewalld_has_pods(&self.config);
        let needs_zones = has_pods || action == FirewallAction::Open;
        if observed.nftables.firewalld.is_none() || !needs_zones {
            cache.zones = None;
            cache.firewalld_rules = None;
            return Freshness::Current;
        }
        if cache.firewalld_rules == observed.nftables.firewalld {
            return Freshness::Current;
        }

        // Reading takes seconds, so after a reload the pods get their zone back first.
        let were_zones_read = cache.firewalld_rules.is_some();
        if !has_pods && were_zones_read {
            return Freshness::Stale;
        }

        match firewalld::read_zones(&self.config.interface_prefix).await {
            Ok(zones) => {
                cache.zones = zones;
                cache.firewalld_rules.clone_from(&observed.nftables.firewalld);
                Freshness::Current
            }
            Err(error) => {
                tracing::debug!(%error, "failed to read firewalld's zones, retrying");
                // Zones that were never read allow nothing.
                if !were_zones_read {
                    cache.zones = Some(ZoneRules::default());
                }
                Freshness::Stale
            }
        }
    }

    async fn set_table(&self, desired: Option<DesiredTable>) -> Result<()> {
        let is_needed = desired.is_some();
        self.has_table.send_if_modified(|has_table| std::mem::replace(has_table, is_needed) != is_needed);
        match desired {
            Some(desired) => self.on_table(|table| table.ensure(desired)).await,
            None => self.on_table(MarkTable::remove).await,
        }
    }

    async fn follow_declarations(&self, client: &Client, node_name: &str) -> ! {
        let mut watcher = DeclarationWatcher::new(client, node_name);
        let mut outage = Outage::default();

        let entries = watcher.list().await.added;
        let mut updated = self.on_table(|table| table.replace_entries(entries)).await;
        loop {
            outage::record(&mut outage, "update the nodes and ports that the firewall admits", &updated);
            let changes = watcher.changed().await;
            updated = self.on_table(move |table| table.change_entries(&changes)).await;
        }
    }

    async fn on_table(&self, task: impl FnOnce(&mut MarkTable) -> Result<()> + Send + 'static) -> Result<()> {
        let table = self.table.clone();
        let done = tokio::task::spawn_blocking(move || task(&mut table.lock())).await;
        done.map_err(|error| Error::Failed(format!("change the firewall's table: {error}")))?
    }
}

impl Observed {
    async fn read(config: &FirewallConfig) -> Result<Self> {
        let nftables = DetectedFirewalls::read(config)?;
        let mut iptables = Vec::new();
        for family in config.families() {
            for variant in iptables::variants(family, nftables.iptables.contains(&family)) {
                iptables.push(Iptables::read(variant).await);
            }
        }
        Ok(Self { iptables, nftables })
    }

    fn can_drop(&self) -> bool {
        self.iptables.iter().any(Iptables::can_drop)
            || self.nftables.firewalld.is_some()
            || !self.nftables.drop_chains.is_empty()
    }

    fn firewalld_has_pods(&self, config: &FirewallConfig) -> bool {
        self.nftables
            .firewalld
            .as_ref()
            .is_some_and(|rules| rules.compares(config.interface_prefix.as_bytes()))
    }

    async fn reconcile(&self, config: &FirewallConfig, action: FirewallAction) -> Vec<FirewallState> {
        let mut states = Vec::new();
        for iptables in &self.iptables {
            if let Some(state) = iptables.reconcile(config, action).await {
                states.push(state);
            }
        }
        if self.nftables.firewalld.is_some() {
            let has_pods = self.firewalld_has_pods(config);
            states.push(firewalld::reconcile(&config.interface_prefix, has_pods, action).await);
        }
        states.extend(self.nftables.drop_chains.iter().map(|chain| chain.state(config)));
        states
    }
}
