//! Keeps routes and certificates in step with a cluster, and serves by them.

mod rebuild;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::BoxFuture;
use kube::Client;
use kube_ctrl_informer::events::Recorder;
use kube_ctrl_informer::{Clock, Key};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use crate::certificates::{Certificates, certified};
use crate::gateway::{Door, Ports};
use crate::listen::Server;
use crate::problems::Reporter;
use crate::world::World;
use crate::{Config, Error, Metrics, Peers};

/// An ingress controller and reverse proxy for a cluster's Ingresses and, optionally, its Gateways.
#[doc(alias = "IngressController")]
pub struct IngressProxy {
    client: Client,
    config: Config,
    certificates: Arc<Certificates>,
    ready: watch::Sender<bool>,
    metrics: Metrics,
    runtimes: Vec<Handle>,
    peers: Option<watch::Receiver<Peers>>,
    secrets: watch::Sender<BTreeSet<Key>>,
}

impl fmt::Debug for IngressProxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IngressProxy").field("config", &self.config).finish_non_exhaustive()
    }
}

impl IngressProxy {
    /// Creates a proxy, which does nothing until it is run. The client needs permission to read Ingresses,
    /// IngressClasses, Services, EndpointSlices and Secrets (those of type `kubernetes.io/tls` and those named in
    /// annotations), and to write Events and Ingress status.
    ///
    /// # Errors
    /// [`Error::Certificate`] if [`Config::fallback`] is invalid.
    pub fn new(client: Client, config: Config) -> Result<Self, Error> {
        let fallback = config.fallback.as_ref();
        let fallback =
            fallback.map(|one| certified(one.cert_pem.as_bytes(), one.key_pem.as_bytes())).transpose()?;
        let certificates = Arc::new(Certificates::new(fallback));
        Ok(Self {
            client,
            config,
            certificates,
            ready: watch::Sender::default(),
            metrics: Metrics::default(),
            runtimes: Vec::new(),
            peers: None,
            secrets: watch::Sender::default(),
        })
    }

    /// Distributes connections round-robin over these runtimes. Each connection stays on one runtime, which has its own
    /// upstream connection pool. One single-threaded runtime per CPU works best: a request then never waits for another
    /// thread. The runtimes must outlive the proxy. Default: all connections use the runtime that runs the proxy.
    #[must_use]
    pub fn on(mut self, runtimes: Vec<Handle>) -> Self {
        self.runtimes = runtimes;
        self
    }

    /// Makes this proxy one of several that serve the cluster alike, one on each node. Only the one that leads writes to the API,
    /// and it publishes the addresses of all instead of [`Config::addresses`].
    #[must_use]
    pub fn among(mut self, peers: watch::Receiver<Peers>) -> Self {
        self.peers = Some(peers);
        self
    }

    /// Takes the default certificate from `resolver` instead of [`Config::fallback`], so that it can be renewed while the proxy runs.
    #[must_use]
    pub fn default_certificate(self, resolver: Arc<dyn rustls::server::ResolvesServerCert>) -> Self {
        *self.certificates.default.write() = Some(resolver);
        self
    }

    /// The Secrets that the proxy serves with now: certificates, and the users of basic authentication.
    #[must_use]
    pub fn secrets(&self) -> watch::Receiver<BTreeSet<Key>> {
        self.secrets.subscribe()
    }

    /// The proxy's metrics.
    #[must_use]
    pub fn metrics(&self) -> Metrics {
        self.metrics.clone()
    }

    /// Becomes true once all existing Ingresses can be served.
    #[must_use]
    pub fn ready(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// Serves HTTP on one listener and HTTPS on the other, each optional, until `shutdown`; then drains in-flight
    /// requests for up to [`Config::drain`].
    pub fn run(
        self,
        http: Option<TcpListener>,
        https: Option<TcpListener>,
        shutdown: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        // An async function's code belongs to whoever polls it: boxed here, it is compiled in this crate, once.
        Box::pin(self.serve(http, https, shutdown))
    }

    async fn serve(self, http: Option<TcpListener>, https: Option<TcpListener>, shutdown: CancellationToken) {
        let server = Arc::new(Server::new(&self.config, self.metrics.clone(), &self.runtimes));
        // The sockets close also where this future is dropped.
        let end = shutdown.child_token();
        let _end = end.clone().drop_guard();
        let open = |listener: TcpListener, is_encrypted| {
            let port = listener.local_addr().map_or(0, |address| address.port());
            server.open(
                listener,
                Door { gateway: None, port, is_encrypted },
                &self.certificates,
                end.clone(),
            );
            port
        };
        let ports = Ports { http: http.map(|one| open(one, false)), https: https.map(|one| open(one, true)) };
        let (world, changed) = (World::default(), Arc::new(Notify::new()));
        let followed = world.follow(&self.client, &self.config, &changed);
        ports.https.inspect(|port| server.forwarder.https_port.store(*port, Ordering::Relaxed));
        let (recorder, events) = Recorder::new(self.client.clone(), Clock::system());
        let rebuilt = self.rebuild(&world, &changed, &server, ports, Reporter::new(recorder));
        let work = futures::future::join4(followed, rebuilt, server.sweep(), events.run(end.clone()));
        shutdown.run_until_cancelled(work).await;
        server.tasks.close();
        let _ = tokio::time::timeout(self.config.drain, server.tasks.wait()).await;
    }
}
