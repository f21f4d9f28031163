//! The Service proxy's main loop: watches the cluster and syncs a dataplane.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ipnet::IpNet;
use kube::Client;
use kube_ctrl_informer::events::Recorder;
use kube_ctrl_informer::{Clock, Pacer, seed_for};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::cidrs::subtract_cidrs;
use crate::compile::NodeBalancer;
use crate::health::HealthPorts;
use crate::limits::LimitReporter;
use crate::service_watcher::{ServiceWatchScope, ServiceWatcher};
use crate::status::ProxySyncStatus;
use crate::trackers::{ChangeTracker, NodeState, NodeWatcher, ServiceCidrWatcher};
use crate::{Config, Dataplane, Error, Metrics, Protocol, Result, Ruleset, SyncStats};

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
/// Proxy::new(client, dataplane, config).run(CancellationToken::new()).await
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
    /// The CIDRs from the cluster's ServiceCIDR objects.
    service_cidrs: Vec<IpNet>,
    excluded_networks: Option<watch::Receiver<Vec<IpNet>>>,
    host_ports: Option<watch::Receiver<BTreeSet<(Protocol, u16)>>>,
    /// The addresses in the status of the proxy's own Node.
    node_addresses: Vec<IpAddr>,
    sync_handlers: Vec<SyncHandler>,
}

type SyncHandler = Box<dyn FnMut(&Ruleset) + Send + Sync>;

#[derive(PartialEq, Eq)]
enum SyncOutcome {
    Applied,
    /// The sync failed, and is repeated after [`Config::retry_period`].
    Retry,
}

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
    /// Creates a proxy, which does nothing until it is run. The client needs permission to list and watch Services,
    /// EndpointSlices, ServiceCIDRs and the proxy's Node, as `system:node-proxier` has. It writes Events if it may.
    #[must_use]
    pub fn new(client: Client, dataplane: Arc<dyn Dataplane>, config: Config) -> Self {
        Self {
            client,
            dataplane,
            config,
            status: watch::Sender::default(),
            metrics: Metrics::default(),
            health: None,
            service_cidrs: Vec::new(),
            excluded_networks: None,
            host_ports: None,
            node_addresses: Vec::new(),
            sync_handlers: Vec::new(),
        }
    }

    /// Exempts a changing set of networks, such as those of a VPN, from the rule that blocks traffic to unallocated
    /// addresses in the Service CIDRs. `Nftables` exempts the subnets that the host has at its creation anyway.
    #[must_use]
    pub fn with_excluded_networks(mut self, networks: watch::Receiver<Vec<IpNet>>) -> Self {
        self.excluded_networks = Some(networks);
        self
    }

    /// Serves load balancers at this node's own addresses: the ports that a Service's status lists for one of them
    /// with `ipMode: Proxy`. The `host_ports`, which the host itself uses, are never served. Implies
    /// [`Config::watch_node`].
    #[must_use]
    pub fn with_node_load_balancers(
        mut self,
        host_ports: watch::Receiver<BTreeSet<(Protocol, u16)>>,
    ) -> Self {
        self.host_ports = Some(host_ports);
        self.config.watch_node = true;
        self
    }

    /// Serves each Service's `healthCheckNodePort`, which tells load balancers whether this node has endpoints.
    ///
    /// The proxy listens on `addresses`, or on all of the node's for the unspecified address. It reports itself
    /// unhealthy while a change waits longer than `sync_timeout` for a sync.
    #[must_use]
    pub fn with_health_checks(mut self, addresses: Vec<IpAddr>, sync_timeout: Duration) -> Self {
        self.health = Some(HealthPorts::new(addresses, sync_timeout));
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
        let mut ranges = ServiceCidrWatcher::new(&self.client, self.config.watch_service_cidrs, seed);
        self.prepare(&mut ranges).await?;

        let mut feed = ServiceWatcher::new(&self.client, ServiceWatchScope::ForProxies, seed);
        let watched_node = if self.config.watch_node { Some(self.config.node_name.as_str()) } else { None };
        let mut node = NodeWatcher::new(&self.client, watched_node);
        let mut tracker = ChangeTracker::new(self.config.clone(), self.metrics.clone());
        tracker.compiler.set_service_cidrs(self.blocked_cidrs());

        // The next sync runs immediately after a quiet period, and otherwise once `min_sync_period` has passed.
        let mut dirty = true;
        let mut next_sync = Instant::now();
        let dataplane = self.dataplane.clone();
        let mut pacer = Pacer::new(MAX_SYNC_PAUSE);
        loop {
            // A sync before the initial lists are complete would remove the rules of the missing Services.
            let waiting = dirty && feed.has_synced() && node.has_synced();
            tokio::select! {
                biased;
                () = shutdown.cancelled() => return Ok(()),
                () = tokio::time::sleep_until(next_sync), if waiting => {
                    let is_initial = !self.status.borrow().ready;
                    let started = Instant::now();
                    dirty = self.sync(&mut tracker, &mut reporter).await? == SyncOutcome::Retry;

                    // The initial sync is not paced: its duration says nothing about the cost of a change.
                    let pause = if is_initial { Duration::ZERO } else { pacer.pause_after(started.elapsed()) };
                    let delay = if dirty { self.config.retry_period } else { pause.max(self.config.min_sync_period) };
                    next_sync = Instant::now() + delay;
                }
                more = feed.next(&mut tracker) => {
                    if !more {
                        return Err(Error::Stopped);
                    }
                    dirty = true;
                    self.mark_pending();
                }
                node_state = node.next() => if let Some(node_state) = node_state {
                    self.apply_node_state(node_state, &mut tracker);
                    dirty = true;
                },
                cidrs = ranges.next() => {
                    self.service_cidrs = cidrs;
                    tracker.compiler.set_service_cidrs(self.blocked_cidrs());
                    dirty = true;
                }
                () = changed(&mut self.host_ports) => dirty = true,
                () = changed(&mut self.excluded_networks) => {
                    tracker.compiler.set_service_cidrs(self.blocked_cidrs());
                    dirty = true;
                }
                () = dataplane.modified(), if !dirty => {
                    tracing::warn!("Service rules were modified externally, restoring them");
                    // Delay the sync, so that two proxies that each restore their own rules do not busy-loop.
                    next_sync = next_sync.max(Instant::now()) + self.config.min_sync_period;
                    dirty = true;
                    self.mark_pending();
                }
            }
        }
    }

    fn apply_node_state(&mut self, node: NodeState, tracker: &mut ChangeTracker) {
        self.status.send_modify(|status| status.node_eligible = Some(node.eligible));
        // A configured zone overrides the Node's label.
        if self.config.zone.is_empty() {
            tracker.compiler.set_zone(&node.zone);
        }
        self.node_addresses = node.addresses;
    }

    fn mark_pending(&self) {
        self.status.send_if_modified(|status| {
            if status.pending_since.is_some() {
                return false;
            }
            status.pending_since = Some(Instant::now());
            true
        });
    }

    /// Returns the Service CIDRs, minus the excluded networks.
    fn blocked_cidrs(&self) -> Vec<IpNet> {
        let all = self.service_cidrs.iter().chain(&self.config.service_cidrs).copied();
        let excluded =
            self.excluded_networks.as_ref().map(|excluded| excluded.borrow().clone()).unwrap_or_default();
        subtract_cidrs(all, &excluded)
    }

    /// Blocks Service traffic from leaving the node until the rules are known. A transient failure is
    /// ignored, since the first sync follows.
    async fn prepare(&mut self, ranges: &mut ServiceCidrWatcher) -> Result<()> {
        // Configured CIDRs are blocked at once, even while the API server is down.
        if self.config.watch_service_cidrs
            && self.config.service_cidrs.is_empty()
            && let Ok(cidrs) = tokio::time::timeout(SERVICE_CIDR_SYNC_TIMEOUT, ranges.next()).await
        {
            self.service_cidrs = cidrs;
        }

        match self.dataplane.prepare(&self.blocked_cidrs()).await {
            Err(error) if is_permanent(&error) => Err(error),
            Err(error) => {
                tracing::warn!(%error, "failed to block Service traffic before the initial sync");
                Ok(())
            }
            Ok(()) => Ok(()),
        }
    }

    /// Applies the current ruleset to the dataplane. Only permanent failures are returned as errors.
    async fn sync(
        &mut self,
        tracker: &mut ChangeTracker,
        reporter: &mut LimitReporter,
    ) -> Result<SyncOutcome> {
        let started = Instant::now();
        if let Some(host_ports) = &self.host_ports {
            let host_ports = host_ports.borrow().clone();
            let addresses = self.node_addresses.clone();
            tracker.compiler.set_node_balancer(NodeBalancer { addresses, host_ports });
        }

        tracker.compiler.refresh();
        tracker.compiler.report_oversized(reporter);

        let ruleset = tracker.compiler.ruleset();
        let applied = match self.dataplane.apply(ruleset).await {
            Ok(applied) => applied,
            // The dataplane has applied the other frontends, and a retry would not help these.
            Err(Error::UnsupportedFrontends(frontends)) => {
                for (key, feature) in &frontends {
                    tracker.compiler.report_unsupported(key, feature, reporter);
                }
                SyncStats::default()
            }
            Err(error) if is_permanent(&error) => return Err(error),
            Err(error) => {
                self.record_failure(&error);
                return Ok(SyncOutcome::Retry);
            }
        };

        for handler in &mut self.sync_handlers {
            handler(ruleset);
        }
        self.record_success(ruleset.len(), applied);
        let triggers = std::mem::take(&mut tracker.trigger_times);
        self.metrics.record_sync(applied, started.elapsed(), &triggers, tracker.compiler.unserved());
        if let Some(health) = &mut self.health {
            health.update(tracker.compiler.health_checks(), &self.status.subscribe()).await;
        }
        Ok(SyncOutcome::Applied)
    }

    fn record_success(&self, services: usize, applied: SyncStats) {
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
    }

    fn record_failure(&self, error: &Error) {
        // Only the first failure of a series is logged.
        if self.status.borrow().failures == 0 {
            tracing::warn!(%error, "failed to sync the Service rules, retrying");
        }
        self.metrics.record_sync_failure();
        self.status.send_modify(|status| status.failures += 1);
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
