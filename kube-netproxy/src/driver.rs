//! The Service proxy's main loop: watches the cluster and syncs a dataplane.

mod excluded_networks;

use futures::future::BoxFuture;
use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use kube::Client;
use kube_ctrl_informer::events::Recorder;
use kube_ctrl_informer::{Clock, Pacer, seed_for};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::compile::NodeBalancer;
use crate::limits::LimitReporter;
use crate::service_watcher::{ServiceWatchScope, ServiceWatcher};
use crate::status::ProxySyncStatus;
use crate::trackers::{ChangeTracker, NodeWatcher, ServiceCidrWatcher};
use crate::{Config, Dataplane, Error, HealthPorts, Metrics, Protocol, Result, Ruleset};

/// The Service proxy: watches Services and EndpointSlices and keeps a dataplane in sync with them.
///
/// ```no_run
/// # async fn example(client: kube::Client) -> kube_netproxy::Result<()> {
/// use std::sync::Arc;
/// use kube_netproxy::{Config, Nftables, Proxy};
/// use tokio_util::sync::CancellationToken;
///
/// let config = Config { node_name: "node-1".into(), ..Config::default() };
/// let dataplane = Arc::new(Nftables::new(config.clone())?);
/// let proxy = Proxy::new(client, dataplane, config).with_node().with_service_cidrs();
/// proxy.run(CancellationToken::new()).await
/// # }
/// ```
#[doc(alias = "kube-proxy")]
pub struct Proxy {
    client: Client,
    dataplane: Arc<dyn Dataplane>,
    config: Config,
    status: watch::Sender<ProxySyncStatus>,
    metrics: Metrics,
    health: Option<HealthPorts>,
    with_node: bool,
    watch_service_cidrs: bool,
    /// The CIDRs from the cluster's ServiceCIDR objects.
    service_cidrs: Vec<IpNet>,
    excluded_networks: Option<watch::Receiver<Vec<IpNet>>>,
    host_ports: Option<watch::Receiver<BTreeSet<(Protocol, u16)>>>,
    /// The addresses in the status of the proxy's own Node.
    node_addresses: Vec<IpAddr>,
    sync_handlers: Vec<SyncHandler>,
}

type SyncHandler = Box<dyn FnMut(&Ruleset) + Send + Sync>;

/// How long startup waits for the ServiceCIDRs. A proxy without permission to list them runs without them.
const SERVICE_CIDR_SYNC_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest interval between two syncs that sustained changes cause.
const MAX_SYNC_PAUSE: Duration = Duration::from_secs(1);

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy")
            .field("dataplane", &self.dataplane)
            .field("config", &self.config)
            .finish_non_exhaustive()
    }
}

impl Proxy {
    /// Creates a proxy, which does nothing until it is run.
    #[must_use]
    pub fn new(client: Client, dataplane: Arc<dyn Dataplane>, config: Config) -> Self {
        Self {
            client,
            dataplane,
            config,
            status: watch::Sender::default(),
            metrics: Metrics::default(),
            health: None,
            with_node: false,
            watch_service_cidrs: false,
            service_cidrs: Vec::new(),
            excluded_networks: None,
            host_ports: None,
            node_addresses: Vec::new(),
            sync_handlers: Vec::new(),
        }
    }

    /// Watches the proxy's own Node, whose zone then replaces [`Config::zone`].
    #[must_use]
    pub fn with_node(mut self) -> Self {
        self.with_node = true;
        self
    }

    /// Watches the cluster's ServiceCIDRs, which apply in addition to [`Config::service_cidrs`].
    #[must_use]
    pub fn with_service_cidrs(mut self) -> Self {
        self.watch_service_cidrs = true;
        self
    }

    /// Exempts a changing set of networks, such as the host's LAN, from the rule that blocks traffic to
    /// unallocated addresses in the Service CIDRs.
    #[must_use]
    pub fn with_excluded_networks(mut self, networks: watch::Receiver<Vec<IpNet>>) -> Self {
        self.excluded_networks = Some(networks);
        self
    }

    /// Serves load balancers at this node's own addresses: the ports that a Service's status lists for one of them
    /// with `ipMode: Proxy`. The `host_ports`, which the host itself uses, are never served. Implies
    /// [`with_node`](Self::with_node).
    #[must_use]
    pub fn with_node_load_balancers(
        mut self,
        host_ports: watch::Receiver<BTreeSet<(Protocol, u16)>>,
    ) -> Self {
        self.host_ports = Some(host_ports);
        self.with_node()
    }

    /// Serves each Service's `healthCheckNodePort`, which tells load balancers whether this node has endpoints.
    #[must_use]
    pub fn with_health_checks(mut self, ports: HealthPorts) -> Self {
        self.health = Some(ports);
        self
    }

    /// Calls `handler` after each successful sync, with the rules that the dataplane now has. It must not block.
    #[must_use]
    pub fn on_sync(mut self, handler: impl FnMut(&Ruleset) + Send + Sync + 'static) -> Self {
        self.sync_handlers.push(Box::new(handler));
        self
    }

    /// Returns the proxy's metrics.
    #[must_use]
    pub fn metrics(&self) -> Metrics {
        self.metrics.clone()
    }

    /// Subscribes to the proxy's status; wait for `ready` with [`watch::Receiver::wait_for`].
    #[must_use]
    pub fn status(&self) -> watch::Receiver<ProxySyncStatus> {
        self.status.subscribe()
    }

    /// Runs the proxy until `shutdown` is cancelled. The rules stay installed afterwards; see
    /// [`Dataplane::cleanup`].
    ///
    /// # Errors
    /// Returns only permanent errors: [`Error::Invalid`], [`Error::Denied`], [`Error::Unsupported`].
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, Result<()>> {
        // Boxing the future compiles it once, in this crate, instead of in every crate that polls it.
        Box::pin(async move {
            let (recorder, events) = Recorder::new(self.client.clone(), Clock::system());
            let reporter = LimitReporter::new("kube-proxy", Some(recorder));
            tokio::select! {
                biased;
                result = self.sync_loop(reporter, shutdown) => result,
                () = events.run(CancellationToken::new()) => Err(Error::Stopped),
            }
        })
    }

    async fn sync_loop(mut self, mut reporter: LimitReporter, shutdown: CancellationToken) -> Result<()> {
        self.config.validate()?;
        self.config.namespace_entries =
            self.config.namespace_entries.min(self.dataplane.max_namespace_entries());
        let seed = seed_for(&self.config.node_name);
        let mut ranges = self.load_service_cidrs(seed).await?;
        self.prepare().await?;
        let mut feed = ServiceWatcher::new(&self.client, ServiceWatchScope::ForProxies, seed);
        let mut node = NodeWatcher::new(&self.client, self.with_node.then_some(&self.config.node_name));
        let mut tracker = ChangeTracker::new(self.config.clone(), self.metrics.clone());
        // The next sync runs immediately after a quiet period, and otherwise once `min_sync_period` has passed.
        let mut dirty = true;
        let mut next_sync = Instant::now();
        let dataplane = self.dataplane.clone();
        let mut pacer = Pacer::new(MAX_SYNC_PAUSE);
        loop {
            let waiting = dirty && feed.has_synced() && node.has_synced();
            tokio::select! {
                biased;
                () = shutdown.cancelled() => return Ok(()),
                () = tokio::time::sleep_until(next_sync), if waiting => {
                    // The initial sync is not paced: its duration says nothing about the cost of a change.
                    let started = self.status.borrow().ready.then(Instant::now);
                    dirty = !self.sync(&mut tracker, &mut reporter).await?;
                    let pause = started.map(|started| pacer.pause_after(started.elapsed())).unwrap_or_default();
                    next_sync = Instant::now() + if dirty { self.config.retry_period } else { pause.max(self.config.min_sync_period) };
                }
                more = feed.next(&mut tracker) => {
                    if !more {
                        return Err(Error::Stopped);
                    }
                    dirty = true;
                    self.mark_pending();
                }
                node_state = node.next() => if let Some(node_state) = node_state {
                    self.status.send_modify(|status| status.node_eligible = Some(node_state.eligible));
                    tracker.compiler.set_zone(&node_state.zone);
                    self.node_addresses = node_state.addresses;
                    dirty = true;
                },
                cidrs = ranges.next() => {
                    self.service_cidrs = cidrs;
                    self.sync_service_cidrs().await?;
                    dirty = true;
                }
                () = changed(&mut self.host_ports) => dirty = true,
                () = changed(&mut self.excluded_networks) => {
                    self.sync_service_cidrs().await?;
                    dirty = true;
                }
                () = dataplane.disturbed(), if !dirty => {
                    tracing::warn!("Service rules were modified externally, restoring them");
                    // Delay the sync, so that two proxies that each restore their own rules do not busy-loop.
                    (dirty, next_sync) = (true, next_sync.max(Instant::now()) + self.config.min_sync_period);
                    self.mark_pending();
                }
            }
        }
    }

    async fn load_service_cidrs(&mut self, seed: u64) -> Result<ServiceCidrWatcher> {
        let mut ranges = ServiceCidrWatcher::new(&self.client, self.watch_service_cidrs, seed);
        if self.watch_service_cidrs
            && let Ok(cidrs) = tokio::time::timeout(SERVICE_CIDR_SYNC_TIMEOUT, ranges.next()).await
        {
            self.service_cidrs = cidrs;
        }

        if !self.service_cidrs.is_empty() || self.excluded_networks.is_some() {
            self.sync_service_cidrs().await?;
        }
        Ok(ranges)
    }

    fn mark_pending(&self) {
        self.status.send_if_modified(|status| {
            let first = status.pending_since.is_none();
            status.pending_since.get_or_insert_with(Instant::now);
            first
        });
    }

    /// Passes the Service CIDRs, minus the excluded networks, to the dataplane, which blocks unallocated
    /// cluster IPs.
    async fn sync_service_cidrs(&self) -> Result<()> {
        let all = self.service_cidrs.iter().chain(&self.config.service_cidrs).copied();
        let excluded =
            self.excluded_networks.as_ref().map(|excluded| excluded.borrow().clone()).unwrap_or_default();
        let ranges = excluded_networks::subtract_cidrs(all, &excluded);
        match self.dataplane.guard(&ranges).await {
            Err(error) if is_permanent(&error) => Err(error),
            Err(error) => {
                tracing::warn!(%error, "failed to block traffic to unallocated cluster IPs");
                Ok(())
            }
            Ok(()) => Ok(()),
        }
    }

    /// Blocks Service traffic from leaving the node until the rules are known. A transient failure is
    /// ignored, since the first sync follows.
    async fn prepare(&self) -> Result<()> {
        match self.dataplane.prepare().await {
            Err(error) if is_permanent(&error) => Err(error),
            Err(error) => {
                tracing::warn!(%error, "failed to block Service traffic before the initial sync");
                Ok(())
            }
            Ok(()) => Ok(()),
        }
    }

    /// Applies the current ruleset to the dataplane. Returns whether the sync succeeded.
    async fn sync(&mut self, tracker: &mut ChangeTracker, reporter: &mut LimitReporter) -> Result<bool> {
        let started = Instant::now();
        if let Some(host_ports) = self.host_ports.as_ref().map(|ports| ports.borrow().clone()) {
            tracker
                .compiler
                .set_node_balancer(NodeBalancer { addresses: self.node_addresses.clone(), host_ports });
        }

        tracker.compiler.refresh();
        tracker.compiler.report_oversized(reporter);

        let ruleset = tracker.compiler.ruleset();
        if !self.dataplane.honours_sources() {
            for service in ruleset.guarded_services() {
                tracing::debug!(
                    service,
                    "dataplane does not support loadBalancerSourceRanges, dropping load balancer traffic"
                );
            }
        }
        match self.dataplane.apply(ruleset).await {
            Ok(applied) => {
                self.sync_handlers.iter_mut().for_each(|handler| handler(ruleset));
                let services = ruleset.len();
                if self.status.borrow().failures > 0 {
                    tracing::info!("able to sync the Service rules again");
                }
                self.status.send_modify(|status| {
                    status.ready = true;
                    status.syncs += 1;
                    status.failures = 0;
                    status.last_sync = Some(Instant::now());
                    status.services = services;
                    status.changes += (applied.added + applied.removed) as u64;
                    status.pending_since = None;
                });
                let triggers = std::mem::take(&mut tracker.trigger_times);
                self.metrics.record_sync(applied, started.elapsed(), &triggers, tracker.compiler.unserved());
                if let Some(health) = &mut self.health {
                    health.update(tracker.compiler.health_checks(), &self.status.subscribe()).await;
                }
                Ok(true)
            }
            Err(error) if is_permanent(&error) => Err(error),
            Err(error) => {
                if self.status.borrow().failures == 0 {
                    tracing::warn!(%error, "failed to sync the Service rules, retrying");
                }
                self.metrics.record_sync_failure();
                self.status.send_modify(|status| status.failures += 1);
                Ok(false)
            }
        }
    }
}

/// Waits for a value to change. Never completes if there is no sender.
async fn changed<T>(value: &mut Option<watch::Receiver<T>>) {
    if let Some(value) = value
        && value.changed().await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

/// Whether the error is permanent, so that a retry cannot succeed.
fn is_permanent(error: &Error) -> bool {
    matches!(error, Error::Denied { .. } | Error::Unsupported { .. } | Error::Invalid { .. })
}
