//! The DNS server's main loop: keeps the records in sync with the cluster and serves queries from them.

use futures::future::BoxFuture;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube_ctrl_informer::{Source, seed_for};
use parking_lot::{Mutex, RwLock};
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::forward::DnsForwarder;
use super::resolver::DnsResolver;
use super::watches::{self, LockedRecords};
use super::{Config, Records, Upstreams, listen};
use crate::service_watcher::{ServiceWatchScope, ServiceWatcher};
use crate::{Error, Result};

/// The cluster DNS server.
#[doc(alias("CoreDNS", "kube-dns"))]
pub struct Dns {
    client: Client,
    config: Config,
    resolver: Arc<DnsResolver>,
    ready: watch::Sender<bool>,
    pods: Option<Source>,
    config_map: Option<Source>,
    upstreams: Option<watch::Receiver<Upstreams>>,
}

impl fmt::Debug for Dns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dns").field("config", &self.config).finish_non_exhaustive()
    }
}

impl Dns {
    /// Creates a server, which does nothing until it is run. IDs of forwarded queries come from an unpredictable random
    /// number generator.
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
    pub fn with_random(client: Client, config: Config, mut random: fastrand::Rng) -> Result<Self> {
        config.validate()?;
        let resolver = DnsResolver {
            records: RwLock::new(Records::new(&config)?),
            synced: AtomicBool::new(false),
            random: Mutex::new(random.fork()),
            clients: config.clients.clone(),
            extra_clients: None,
            pod_namespaces: RwLock::default(),
            forwarder: RwLock::new(Arc::new(DnsForwarder::new(&config, random)?)),
        };
        Ok(Self {
            client,
            config,
            resolver: Arc::new(resolver),
            ready: watch::Sender::default(),
            pods: None,
            config_map: None,
            upstreams: None,
        })
    }

    /// Allows queries from a changing set of addresses, in addition to [`Config::clients`]: for example the
    /// other nodes, whose pods' queries arrive with the node's address.
    #[must_use]
    pub fn with_clients(mut self, clients: watch::Receiver<Vec<IpAddr>>) -> Self {
        // The resolver is not shared until the server runs, so `get_mut` succeeds.
        if let Some(resolver) = Arc::get_mut(&mut self.resolver) {
            resolver.extra_clients = Some(clients);
        }
        self
    }

    /// Takes [`Config::upstreams`] and [`Config::search_domains`] from a watch channel, following its updates.
    #[must_use]
    pub fn with_upstreams(mut self, mut upstreams: watch::Receiver<Upstreams>) -> Self {
        upstreams.mark_changed();
        self.upstreams = Some(upstreams);
        self
    }

    /// Watches the pods of `node`, which enables server-side search path resolution ([`Config::shortcuts`])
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
    /// | `shortcuts` | `None`, `Cluster` or `All` | replaces [`Config::shortcuts`] |
    #[must_use]
    pub fn with_config_map(mut self, namespace: &str, name: &str) -> Self {
        let (path, seed) =
            (format!("/api/v1/namespaces/{namespace}/configmaps"), self.resolver.random.lock().u64(..));
        self.config_map =
            Some(Source::new(self.client.clone(), path, seed).fields(format!("metadata.name={name}")));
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
        let limits = (self.config.connections, self.config.idle_timeout);
        let feed = ServiceWatcher::new(
            &self.client,
            ServiceWatchScope::Everything,
            self.resolver.random.lock().get_seed(),
        );
        let (pods, settings, upstreams) = (self.pods.take(), self.config_map.take(), self.upstreams.take());
        tokio::select! {
            biased;
            () = shutdown.cancelled() => Ok(()),
            result = self.sync_records(feed) => result,
            () = watches::watch_pods(pods, &self.resolver) => Err(Error::Stopped),
            () = watches::watch_settings(settings, upstreams, &self.config, &self.resolver) => Err(Error::Stopped),
            () = listen::serve_udp(udp, self.resolver.clone()) => Err(Error::Stopped),
            () = listen::serve_tcp(tcp, self.resolver.clone(), limits.0, limits.1) => Err(Error::Stopped),
        }
    }

    async fn sync_records(&self, mut feed: ServiceWatcher) -> Result<()> {
        while feed.next(&mut LockedRecords(&self.resolver.records)).await {
            if feed.has_synced() && !self.resolver.synced.swap(true, Ordering::Relaxed) {
                self.ready.send_replace(true);
            }
        }
        Err(Error::Stopped)
    }
}
