//! Watches the cluster and keeps a dataplane in step with it.

mod spared;

use futures::future::BoxFuture;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use kube::Client;
use kube_ctrl_informer::seed_for;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::feed::{Feed, Selection};
use crate::intake::{Intake, NodeFeed, RangeFeed};
use crate::{Config, Dataplane, Error, HealthPorts, Metrics, Result};

/// The proxy's sync status.
#[derive(Debug, Clone, Default)]
pub struct Status {
    /// Whether the initial sync has completed.
    pub ready: bool,
    /// Number of successful syncs.
    pub syncs: u64,
    /// Number of failed syncs since the last successful one.
    pub failures: u64,
    /// Time of the last successful sync.
    pub last_sync: Option<Instant>,
    /// Services that have rules.
    pub services: usize,
    /// Entries added and removed by all syncs.
    pub changes: u64,
    /// Since when a change has been waiting for a sync.
    pub pending_since: Option<Instant>,
    /// Whether load balancers should send traffic to this node, if the Node is [watched](Proxy::with_node).
    pub node_eligible: Option<bool>,
}

impl Status {
    /// Whether the proxy is healthy: no change has been waiting for a sync for as long as `patience`.
    #[doc(alias("is_healthy", "healthz"))]
    #[must_use]
    pub fn is_well(&self, patience: Duration) -> bool {
        self.pending_since.is_none_or(|since| since.elapsed() < patience)
    }
}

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
    status: watch::Sender<Status>,
    metrics: Metrics,
    health: Option<HealthPorts>,
    with_node: bool,
    with_ranges: bool,
    /// The ranges of the ServiceCIDRs.
    ranges: Vec<IpNet>,
    spared: Option<watch::Receiver<Vec<IpNet>>>,
}

/// How long the start waits for the ranges of cluster IPs: who may not read them serves without.
const RANGES_PATIENCE: Duration = Duration::from_secs(2);

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy")
            .field("dataplane", &self.dataplane)
            .field("config", &self.config)
            .finish_non_exhaustive()
    }
}

impl Proxy {
    /// A proxy that does nothing until it is run.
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
            with_ranges: false,
            ranges: Vec::new(),
            spared: None,
        }
    }

    /// Also watches its Node, whose zone then replaces [`Config::zone`].
    #[must_use]
    pub fn with_node(mut self) -> Self {
        self.with_node = true;
        self
    }

    /// Also watches the cluster's ServiceCIDRs, which apply in addition to [`Config::service_cidrs`].
    #[must_use]
    pub fn with_service_cidrs(mut self) -> Self {
        self.with_ranges = true;
        self
    }

    /// Exempts this changing set of networks, such as the host's LAN, from the blocking of unmatched traffic where they
    /// overlap the Service CIDRs.
    #[must_use]
    pub fn sparing(mut self, networks: watch::Receiver<Vec<IpNet>>) -> Self {
        self.spared = Some(networks);
        self
    }

    /// Also serves each Service's `healthCheckNodePort`, which tells load balancers whether this node has endpoints.
    #[must_use]
    pub fn with_health_checks(mut self, ports: HealthPorts) -> Self {
        self.health = Some(ports);
        self
    }

    /// The proxy's metrics.
    #[must_use]
    pub fn metrics(&self) -> Metrics {
        self.metrics.clone()
    }

    /// Subscribes to the proxy's status; wait for `ready` with [`watch::Receiver::wait_for`].
    #[must_use]
    pub fn status(&self) -> watch::Receiver<Status> {
        self.status.subscribe()
    }

    /// Runs until `shutdown`. The rules stay in force afterwards; see [`Dataplane::cleanup`].
    ///
    /// # Errors
    /// Only permanent errors: [`Error::Invalid`], [`Error::Denied`], [`Error::Unsupported`].
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, Result<()>> {
        // An async function's code belongs to whoever polls it: boxed here, it is compiled in this crate, once.
        Box::pin(self.keep_in_step(shutdown))
    }

    async fn keep_in_step(mut self, shutdown: CancellationToken) -> Result<()> {
        self.config.validate()?;
        let seed = seed_for(&self.config.node_name);
        let mut ranges = RangeFeed::new(&self.client, self.with_ranges, seed);
        if self.with_ranges
            && let Ok(known) = tokio::time::timeout(RANGES_PATIENCE, ranges.next()).await
        {
            self.ranges = known;
        }
        if !self.ranges.is_empty() || self.spared.is_some() {
            self.guard().await?;
        }
        self.prepare().await?;
        let mut feed = Feed::new(&self.client, Selection::ForProxies, seed);
        let mut node = NodeFeed::new(&self.client, self.with_node.then_some(&self.config.node_name));
        let mut intake = Intake::new(self.config.clone(), self.metrics.clone());
        // When the next application is due: at once after a quiet period, else when the least time has passed.
        let (mut dirty, mut due) = (true, Instant::now());
        let dataplane = self.dataplane.clone();
        loop {
            let waiting = dirty && feed.is_complete() && node.is_known();
            tokio::select! {
                biased;
                () = shutdown.cancelled() => return Ok(()),
                () = tokio::time::sleep_until(due), if waiting => {
                    let done = self.sync(&mut intake).await?;
                    dirty = !done;
                    due = Instant::now() + if done { self.config.min_sync_period } else { self.config.retry_period };
                }
                more = feed.next(&mut intake) => {
                    if !more {
                        return Err(Error::Stopped);
                    }
                    dirty = true;
                    self.note_pending();
                }
                facts = node.next() => if let Some(facts) = facts {
                    self.status.send_modify(|status| status.node_eligible = Some(facts.eligible));
                    intake.compiler.set_zone(&facts.zone);
                    dirty = true;
                },
                known = ranges.next() => {
                    self.ranges = known;
                    self.guard().await?;
                    dirty = true;
                }
                () = spared::changed(&mut self.spared) => {
                    self.guard().await?;
                    dirty = true;
                }
                () = dataplane.disturbed(), if !dirty => {
                    tracing::warn!("Service rules were modified externally, restoring them");
                    // Two that each restore their own rules must not keep the machine busy.
                    (dirty, due) = (true, due.max(Instant::now()) + self.config.min_sync_period);
                    self.note_pending();
                }
            }
        }
    }

    fn note_pending(&self) {
        self.status.send_if_modified(|status| {
            let first = status.pending_since.is_none();
            status.pending_since.get_or_insert_with(Instant::now);
            first
        });
    }

    /// Tells the dataplane which addresses are those of services.
    async fn guard(&self) -> Result<()> {
        let all = self.ranges.iter().chain(&self.config.service_cidrs).copied();
        let spared = self.spared.as_ref().map(|spared| spared.borrow().clone()).unwrap_or_default();
        let ranges = spared::without(all, &spared);
        match self.dataplane.guard(&ranges).await {
            Err(error) if is_final(&error) => Err(error),
            Err(error) => {
                tracing::warn!(%error, "failed to block traffic to unallocated cluster IPs");
                Ok(())
            }
            Ok(()) => Ok(()),
        }
    }

    /// Keeps traffic to services here until the rules are known. Where that fails for now the first application makes up for it.
    async fn prepare(&self) -> Result<()> {
        match self.dataplane.prepare().await {
            Err(error) if is_final(&error) => Err(error),
            Err(error) => {
                tracing::warn!(%error, "failed to block Service traffic before the initial sync");
                Ok(())
            }
            Ok(()) => Ok(()),
        }
    }

    /// Applies the rules as they are now; says whether that worked.
    async fn sync(&mut self, intake: &mut Intake) -> Result<bool> {
        let started = Instant::now();
        let ruleset = intake.compiler.refresh();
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
                let services = ruleset.len();
                self.status.send_modify(|status| {
                    status.ready = true;
                    status.syncs += 1;
                    status.failures = 0;
                    status.last_sync = Some(Instant::now());
                    status.services = services;
                    status.changes += (applied.added + applied.removed) as u64;
                    status.pending_since = None;
                });
                let triggers = std::mem::take(&mut intake.triggers);
                self.metrics.synced(applied, started.elapsed(), &triggers, intake.compiler.unserved());
                if let Some(health) = &mut self.health {
                    health.update(intake.compiler.health_checks(), &self.status.subscribe()).await;
                }
                Ok(true)
            }
            Err(error) if is_final(&error) => Err(error),
            Err(error) => {
                tracing::warn!(%error, "failed to sync Service rules, retrying");
                self.metrics.failed();
                self.status.send_modify(|status| status.failures += 1);
                Ok(false)
            }
        }
    }
}

/// Whether trying again cannot heal it.
fn is_final(error: &Error) -> bool {
    matches!(error, Error::Denied { .. } | Error::Unsupported { .. } | Error::Invalid { .. })
}
