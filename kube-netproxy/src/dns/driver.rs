//! The DNS server's main loop: keeps the records in sync with the cluster and serves queries from them.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture, join};
use ipnet::IpNet;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::Client;
use kube_ctrl_informer::events::Recorder;
use kube_ctrl_informer::{Clock, Pacer, Source, seed_for};
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::config_map::ConfigMapData;
use super::resolver::DnsResolver;
use super::settings::{SettingsSources, watch_settings};
use super::watches::{self, LockedRecords};
use super::{Config, Metrics, Upstreams, listen, snapshot};
use crate::limits::LimitReporter;
use crate::service_watcher::{ServiceWatchScope, ServiceWatcher};
use crate::{Error, Result};

/// How long readiness waits for the ConfigMaps and Nodes, which the client may lack permission to read.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest delay of an endpoint's records that sustained changes cause.
const MAX_REFRESH_PAUSE: Duration = Duration::from_millis(500);

/// The cluster DNS server.
///
/// # Example
/// ```
/// use kube_netproxy::dns::{Config, Dns};
/// use tokio::net::{TcpListener, UdpSocket};
/// use tokio_util::sync::CancellationToken;
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let list = r#"{"metadata": {"resourceVersion": "1"}, "items": []}"#;
/// # let server = tower::service_fn(move |request: http::Request<kube::client::Body>| async move {
/// #     if request.uri().to_string().contains("watch=") { std::future::pending::<()>().await; }
/// #     http::Response::builder().body(kube::client::Body::from(list.as_bytes().to_vec()))
/// # });
/// # let client = kube::Client::new(server, "default");
/// let dns = Dns::new(client, Config::default())?.with_pods_of("n1").with_config_map("kube-system", "dns");
/// let mut ready = dns.ready();
///
/// let udp = UdpSocket::bind("127.0.0.1:0").await?;
/// let tcp = TcpListener::bind("127.0.0.1:0").await?;
/// tokio::spawn(dns.run(udp, tcp, CancellationToken::new()));
/// # tokio::time::timeout(std::time::Duration::from_secs(60), ready.wait_for(|ready| *ready)).await??;
/// assert!(ready.wait_for(|ready| *ready).await.is_ok());
/// # Ok(())
/// # }
/// ```
#[doc(alias("CoreDNS", "kube-dns"))]
pub struct Dns {
    client: Client,
    /// The client that watches Nodes.
    node_client: Client,
    config: Config,
    resolver: Arc<DnsResolver>,
    ready: watch::Sender<bool>,
    pods: Option<Source>,
    settings: SettingsSources,
    event_clock: Option<Clock>,
    snapshots: Option<watch::Sender<Vec<u8>>>,
    serves_before_ready: bool,
}

impl fmt::Debug for Dns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dns").field("config", &self.config).finish_non_exhaustive()
    }
}

impl Dns {
    /// Creates a server, which does nothing until it is run. The client needs permission to list and watch Services and
    /// EndpointSlices, and Nodes unless [`Config::clients`] is set. IDs of forwarded queries come from an unpredictable
    /// random number generator.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if the configuration is invalid.
    pub fn new(client: Client, config: Config) -> Result<Self> {
        Self::with_random(client, config, fastrand::Rng::new())
    }

    /// Creates a server with the given random number generator, for reproducible tests; see [`Dns::new`].
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if the configuration is invalid.
    pub fn with_random(client: Client, config: Config, random: fastrand::Rng) -> Result<Self> {
        config.validate()?;
        let resolver = DnsResolver::new(&config, ConfigMapData::new(), random)?;
        Ok(Self {
            node_client: client.clone(),
            client,
            config,
            resolver: Arc::new(resolver),
            ready: watch::Sender::default(),
            pods: None,
            settings: SettingsSources::default(),
            event_clock: None,
            snapshots: None,
            serves_before_ready: true,
        })
    }

    /// Allows queries from a changing set of addresses, in addition to [`Config::clients`]: for example the
    /// other nodes, whose pods' queries arrive with the node's address.
    #[must_use]
    pub fn with_clients(mut self, clients: watch::Receiver<Vec<IpAddr>>) -> Self {
        // The resolver is not shared until the server runs, so `get_mut` succeeds.
        if let Some(resolver) = Arc::get_mut(&mut self.resolver) {
            resolver.clients.extra = Some(clients);
        }
        self
    }

    /// Counts queries and responses in `metrics`.
    #[must_use]
    pub fn with_metrics(mut self, metrics: Metrics) -> Self {
        if let Some(resolver) = Arc::get_mut(&mut self.resolver) {
            resolver.metrics = Some(metrics);
        }
        self
    }

    /// Watches the pods of `node`, which enables server-side search path resolution ([`Config::autopath`])
    /// for their queries.
    #[must_use]
    pub fn with_pods_of(mut self, node: &str) -> Self {
        self.pods = Some(
            Source::all::<Pod>(self.client.clone(), seed_for(node)).fields(format!("spec.nodeName={node}")),
        );
        self
    }

    /// Watches a ConfigMap with DNS settings, which need not exist. An invalid ConfigMap leaves the settings
    /// unchanged.
    ///
    /// | key | example | effect |
    /// |---|---|---|
    /// | `stubDomains` | `{"corp.example": ["192.0.2.53", "192.0.2.54:5353"]}` | adds to [`Config::stub_domains`] |
    /// | `upstreamNameservers` | `["192.0.2.1"]` | replaces [`Config::upstreams`] |
    /// | `shortcuts` | `None`, `Cluster` or `All` | replaces [`Config::autopath`] |
    #[must_use]
    pub fn with_config_map(mut self, namespace: &str, name: &str) -> Self {
        self.settings.overrides = Some(self.config_map_source(namespace, name));
        self
    }

    /// Watches a ConfigMap in the format of k3s's `coredns-custom`, which need not exist. Keys that end in
    /// `.override` hold Corefile directives for all names, and keys that end in `.server` hold server blocks.
    /// `hosts`, `rewrite name` and `forward` are supported; anything else is logged and has no effect.
    #[must_use]
    pub fn with_custom_config_map(mut self, namespace: &str, name: &str) -> Self {
        self.settings.custom = Some(self.config_map_source(namespace, name));
        self
    }

    fn config_map_source(&self, namespace: &str, name: &str) -> Source {
        let path = format!("/api/v1/namespaces/{namespace}/configmaps");
        let seed = self.resolver.random.lock().u64(..);
        Source::new(self.client.clone(), path, seed).fields(format!("metadata.name={name}"))
    }

    /// Also reports the problems of the ConfigMaps, and Services beyond [`Config::namespace_records`], as Events,
    /// which the client must be allowed to write.
    #[must_use]
    pub fn with_events(mut self) -> Self {
        self.event_clock = Some(Clock::system());
        self
    }

    /// Returns a receiver that becomes true once the initial sync is complete. Until then queries for cluster
    /// names get `SERVFAIL`.
    #[must_use]
    pub fn ready(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// Serves DNS on the given sockets until `shutdown` is cancelled.
    ///
    /// # Errors
    /// Returns [`Error::Stopped`] if the watch streams end, which the API client never causes by itself.
    pub fn run(
        self,
        udp: UdpSocket,
        tcp: TcpListener,
        shutdown: CancellationToken,
    ) -> BoxFuture<'static, Result<()>> {
        // Boxing the future compiles it once, in this crate, instead of in every crate that polls it.
        Box::pin(self.serve(udp, tcp, shutdown))
    }

    async fn serve(mut self, udp: UdpSocket, tcp: TcpListener, shutdown: CancellationToken) -> Result<()> {
        if let (Some(resolver), Ok(address)) = (Arc::get_mut(&mut self.resolver), udp.local_addr()) {
            resolver.clients.allow_own_address(address.ip());
        }

        // Each watch gets a seed of its own, so that they do not all retry together.
        let nodes = Source::all::<Node>(self.node_client.clone(), self.resolver.random.lock().get_seed() ^ 2);
        let pods = self.pods.take();
        let sources = std::mem::take(&mut self.settings);
        let (recorder, events) =
            self.event_clock.take().map(|clock| Recorder::new(self.client.clone(), clock)).unzip();

        let has_records = watch::Sender::default();
        let has_settings = watch::Sender::default();
        let has_clients = watch::Sender::default();
        let background = futures::future::join5(
            join(
                watches::watch_pods(pods, &self.resolver),
                watches::watch_nodes(nodes, &self.resolver, &has_clients),
            ),
            watch_settings(sources, &self.resolver, recorder.as_ref(), &has_settings),
            OptionFuture::from(events.map(|events| events.run(shutdown.clone()))),
            self.announce_ready(has_records.subscribe(), has_settings.subscribe(), has_clients.subscribe()),
            self.listen(udp, tcp),
        );

        let result = tokio::select! {
            biased;
            () = shutdown.cancelled() => Ok(()),
            () = self.sync_records(&has_records, recorder.clone()) => Err(Error::Stopped),
            _ = background => Err(Error::Stopped),
        };

        // The last snapshot has the changes since the periodic one. One from before readiness would be incomplete.
        if *self.ready.borrow()
            && let Some(snapshots) = &self.snapshots
        {
            snapshots.send_replace(snapshot::encode(&self.resolver));
        }
        result
    }

    async fn listen(&self, udp: UdpSocket, tcp: TcpListener) {
        // This server holds the sender, so the wait cannot fail.
        _ = self.ready().wait_for(|ready| *ready || self.serves_before_ready).await;
        listen::serve(udp, tcp, self.resolver.clone(), &self.config).await;
    }

    /// Reports readiness once the records, settings and clients are loaded, and publishes snapshots from then on.
    async fn announce_ready(
        &self,
        mut has_records: watch::Receiver<bool>,
        mut has_settings: watch::Receiver<bool>,
        mut has_clients: watch::Receiver<bool>,
    ) {
        // The senders outlive this future, so the waits cannot fail.
        _ = has_records.wait_for(|synced| *synced).await;
        let optional = async {
            _ = has_settings.wait_for(|loaded| *loaded).await;
            _ = has_clients.wait_for(|loaded| *loaded).await;
        };
        if tokio::time::timeout(SETTINGS_TIMEOUT, optional).await.is_err() {
            tracing::debug!("DNS is ready without its ConfigMaps or Nodes, which have not been listed yet");
        }

        self.resolver.synced.store(true, Ordering::Relaxed);
        self.ready.send_replace(true);
        if let Some(snapshots) = &self.snapshots {
            snapshot::publish(&self.resolver, snapshots).await;
        }
    }

    /// Returns only if the watch streams end.
    async fn sync_records(&self, has_records: &watch::Sender<bool>, recorder: Option<Recorder>) {
        let mut reporter = LimitReporter::new("dns", recorder);
        let records = &self.resolver.records;
        let seed = self.resolver.random.lock().get_seed();
        let mut feed = ServiceWatcher::new(&self.client, ServiceWatchScope::Everything, seed);
        let mut sink = LockedRecords(records);
        let mut serial = 0;
        let mut pacer = Pacer::new(MAX_REFRESH_PAUSE);
        let mut next_refresh = Instant::now();

        loop {
            let is_outdated = !records.read().outdated.is_empty();
            if feed.has_synced() && !is_outdated && !*has_records.borrow() {
                has_records.send_replace(true);
            }

            tokio::select! {
                biased;
                () = sleep_until(next_refresh), if is_outdated && feed.has_synced() => {
                    let started = Instant::now();
                    records.write().refresh_outdated();
                    next_refresh = Instant::now() + pacer.pause_after(started.elapsed());
                }
                more = feed.next(&mut sink) => if !more {
                    return;
                },
            }

            let new_serial = records.read().serial;
            if new_serial != serial {
                serial = new_serial;
                self.resolver.changed.notify_one();
                records.read().report_oversized(&mut reporter);
            }
        }
    }
}

/// Takes [`Config::upstreams`] and [`Config::search_domains`] from a watch channel, following its updates.
#[must_use]
pub fn with_upstreams(mut server: Dns, mut upstreams: watch::Receiver<Upstreams>) -> Dns {
    upstreams.mark_changed();
    server.settings.upstreams = Some(upstreams);
    server
}

/// Adds `pod_cidrs` to the default clients, and watches the Nodes with `node_client`. It has no effect if
/// [`Config::clients`] is set.
#[must_use]
pub fn with_cluster_clients(mut server: Dns, pod_cidrs: &[IpNet], node_client: Client) -> Dns {
    // The resolver is not shared until the server runs, so `get_mut` succeeds.
    if let Some(resolver) = Arc::get_mut(&mut server.resolver) {
        resolver.clients.allow_pod_cidrs(pod_cidrs);
    }
    Dns { node_client, ..server }
}

/// Publishes snapshots for `serve_snapshot`, from readiness until shutdown.
#[must_use]
pub fn with_snapshots(server: Dns, snapshots: watch::Sender<Vec<u8>>) -> Dns {
    Dns { snapshots: Some(snapshots), ..server }
}

/// Reads no query until the server is ready, because another process answers on the same sockets.
#[must_use]
pub fn with_deferred_start(server: Dns) -> Dns {
    Dns { serves_before_ready: false, ..server }
}
